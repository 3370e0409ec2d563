// A controller with client-go's defaults, for the tests in which an API server dies.
//
//	controller NAME
//
// It holds the Lease NAME and watches the ConfigMap "clock", both through the Service "kubernetes". It prints one line
// for each event, which tests/e2e/src/control_plane_loss reads.
package main

import (
	"context"
	"fmt"
	"log"
	"net"
	"os"
	"time"

	core "k8s.io/api/core/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	coordinationclient "k8s.io/client-go/kubernetes/typed/coordination/v1"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: controller NAME")
	}
	config := must(rest.InClusterConfig())
	dialer := net.Dialer{Timeout: 30 * time.Second, KeepAlive: 30 * time.Second}
	config.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		report("dial")
		return dialer.DialContext(ctx, network, address)
	}
	// The watch and the election share one HTTP/2 connection, as they do in a clientset.
	shared := must(rest.HTTPClientFor(config))
	go watchClock(must(coreclient.NewForConfigAndClient(config, shared)))
	// A real controller exits when it loses its Lease. This one goes on, so that its watch can still be timed.
	for {
		lead(must(coordinationclient.NewForConfigAndClient(config, shared)), os.Args[1])
	}
}

func watchClock(client *coreclient.CoreV1Client) {
	clock := fields.OneTermEqualSelector("metadata.name", "clock")
	_, informer := cache.NewInformerWithOptions(cache.InformerOptions{
		ListerWatcher: cache.NewListWatchFromClient(client.RESTClient(), "configmaps", meta.NamespaceDefault, clock),
		ObjectType:    &core.ConfigMap{},
		Handler: cache.ResourceEventHandlerFuncs{UpdateFunc: func(_, updated any) {
			report("clock " + updated.(*core.ConfigMap).Data["now"])
		}},
	})
	informer.RunWithContext(context.Background())
}

// The durations are the defaults of controller-runtime and of the controller manager.
func lead(client *coordinationclient.CoordinationV1Client, name string) {
	leaderelection.RunOrDie(context.Background(), leaderelection.LeaderElectionConfig{
		Lock: &resourcelock.LeaseLock{
			LeaseMeta:  meta.ObjectMeta{Namespace: meta.NamespaceDefault, Name: name},
			Client:     client,
			LockConfig: resourcelock.ResourceLockConfig{Identity: name},
		},
		LeaseDuration: 15 * time.Second,
		RenewDeadline: 10 * time.Second,
		RetryPeriod:   2 * time.Second,
		Callbacks: leaderelection.LeaderCallbacks{
			OnStartedLeading: func(context.Context) { report("leading") },
			OnStoppedLeading: func() { report("lost") },
		},
	})
}

func report(event string) {
	fmt.Println(time.Now().UTC().Format(time.RFC3339Nano), event)
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
