package main

import (
	"context"
	"log"
	"time"

	storage "k8s.io/api/storage/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	client "k8s.io/client-go/kubernetes/typed/storage/v1"
	"k8s.io/client-go/tools/clientcmd"
)

func runAttacher(kubeconfig string) error {
	config, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	if err != nil {
		return err
	}
	// No client-side rate limit.
	config.QPS = -1
	clients, err := client.NewForConfig(config)
	if err != nil {
		return err
	}
	for {
		if err := step(clients.VolumeAttachments()); err != nil {
			log.Print(err)
			time.Sleep(100 * time.Millisecond)
		}
	}
}

// step makes one change, or waits for one. The attacher's only state is the attachments' status.
func step(api client.VolumeAttachmentInterface) error {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	list, err := api.List(ctx, meta.ListOptions{})
	if err != nil {
		return err
	}
	holders := map[string]string{}
	for _, it := range list.Items {
		if it.Status.Attached {
			holders[*it.Spec.Source.PersistentVolumeName] = it.Spec.NodeName
		}
	}
	for _, it := range list.Items {
		volume, node := *it.Spec.Source.PersistentVolumeName, it.Spec.NodeName
		holder, held := holders[volume]
		switch {
		case it.DeletionTimestamp != nil:
			log.Printf("detaching %s from %s", volume, node)
			it.Finalizers = nil
			_, err = api.Update(ctx, &it, meta.UpdateOptions{})
		case len(it.Finalizers) == 0:
			it.Finalizers = []string{driverName + "/attacher"}
			_, err = api.Update(ctx, &it, meta.UpdateOptions{})
		case !held:
			log.Printf("attaching %s to %s", volume, node)
			it.Status = storage.VolumeAttachmentStatus{Attached: true}
			_, err = api.UpdateStatus(ctx, &it, meta.UpdateOptions{})
		case !it.Status.Attached && it.Status.AttachError == nil:
			log.Printf("refusing to attach %s to %s", volume, node)
			it.Status.AttachError = &storage.VolumeError{Time: meta.Now(), Message: "the volume is attached to " + holder}
			_, err = api.UpdateStatus(ctx, &it, meta.UpdateOptions{})
		default:
			continue
		}
		return err
	}
	changes, err := api.Watch(ctx, meta.ListOptions{ResourceVersion: list.ResourceVersion})
	if err != nil {
		return err
	}
	defer changes.Stop()
	<-changes.ResultChan()
	return nil
}
