// Applications that keep their connections open, for the tests of the connection cleaner.
//
//	apps NAME [PROTOCOL...]
//
// It serves each PROTOCOL, and every answer contains NAME. It also runs clients, which
// tests/e2e/src/connections starts and reads over HTTP.
package main

import (
	"context"
	"encoding/json"
	"log"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"sync"
	"syscall"
)

// The start of every answer, which sets it apart from the other output of psql and redis-cli.
const answerPrefix = "from-"

func main() {
	if len(os.Args) < 2 {
		log.Fatal("usage: apps NAME [PROTOCOL...]")
	}
	// A pod that is being deleted serves until the end of its grace period.
	signal.Ignore(syscall.SIGTERM)
	name := os.Args[1]
	for _, protocol := range os.Args[2:] {
		go func() { log.Fatal(protocol, ": ", servers[protocol](answerPrefix+name)) }()
	}

	ctx, stop := context.WithCancel(context.Background())
	clients, pools := []*client{}, map[string]pool{}
	handle("/name", func(arguments) any { return name })
	handle("/start", func(arg arguments) any {
		clients = append(clients, startClient(ctx, arg("protocol"), arg("address"), arg("route")))
		return nil
	})
	handle("/clients", func(arguments) any { return clients })
	handle("/open", func(arg arguments) any {
		for index := range must(strconv.Atoi(arg("count"))) {
			pools[arg("pool")] = append(pools[arg("pool")], open(ctx, arg("address"), arg("server"), index%2 == 1))
		}
		return nil
	})
	handle("/pool", func(arg arguments) any { return pools[arg("pool")].states() })
	handle("/ping", func(arg arguments) any {
		pools[arg("pool")].ping()
		return nil
	})
	handle("/aborted", func(arguments) any { return aborted.Load() })
	handle("/stop", func(arguments) any {
		stop()
		ctx, stop = context.WithCancel(context.Background())
		clients, pools = []*client{}, map[string]pool{}
		return nil
	})
	log.Fatal(http.ListenAndServe(":8000", nil))
}

type arguments func(name string) string

// Guards the clients' events and the pools' states.
var lock sync.Mutex

func handle(path string, answer func(arguments) any) {
	http.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
		lock.Lock()
		body := must(json.Marshal(answer(r.FormValue)))
		lock.Unlock()
		w.Write(body)
	})
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
