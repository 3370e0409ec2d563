package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
)

// Each runs until it fails.
var servers = map[string]func(answer string) error{
	"grpc":   serveGRPC,
	"http2":  serveHTTP2,
	"stream": serveStream,
	"echo":   serveEcho,
	"psql":   servePostgres,
	"redis":  serveRedis,
}

// The number of accepted echo connections whose socket was destroyed on this side.
var aborted atomic.Int64

func serveGRPC(answer string) error {
	server, services := grpc.NewServer(), health.NewServer()
	services.SetServingStatus(answer, grpc_health_v1.HealthCheckResponse_SERVING)
	grpc_health_v1.RegisterHealthServer(server, services)
	return server.Serve(must(net.Listen("tcp", ":8001")))
}

func serveHTTP2(answer string) error {
	handler := func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, answer) }
	// This server brings its own certificate.
	server := httptest.Server{
		Listener:    must(net.Listen("tcp", ":8002")),
		Config:      &http.Server{Handler: http.HandlerFunc(handler)},
		EnableHTTP2: true,
	}
	server.StartTLS()
	select {}
}

func serveStream(answer string) error {
	return accept(":8003", func(conn net.Conn) {
		for ; ; time.Sleep(interval) {
			if _, err := fmt.Fprintln(conn, answer); err != nil {
				return
			}
		}
	})
}

func serveEcho(answer string) error {
	return accept(":8004", func(conn net.Conn) {
		fmt.Fprintln(conn, answer)
		for buffer := []byte{0}; ; conn.Write(buffer) {
			if _, err := conn.Read(buffer); err != nil {
				if errors.Is(err, syscall.ECONNABORTED) {
					aborted.Add(1)
				}
				return
			}
		}
	})
}

// Without keepalives, so that an idle connection carries no packet at all.
func accept(address string, serve func(net.Conn)) error {
	config := net.ListenConfig{KeepAlive: -1}
	listener := must(config.Listen(context.Background(), "tcp", address))
	for {
		conn, err := listener.Accept()
		if err != nil {
			return err
		}
		go func() {
			defer conn.Close()
			serve(conn)
		}()
	}
}

func servePostgres(answer string) error {
	data := must(os.MkdirTemp("", "postgres"))
	if err := run(postgresProgram("initdb"), "--no-sync", "--username=postgres", data); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(data, "pg_hba.conf"), []byte("host all all all trust\n"), 0o600); err != nil {
		return err
	}
	return run(postgresProgram("postgres"), "-D", data, "-F", "-h", "*", "-k", "", "--cluster-name="+answer)
}

func serveRedis(answer string) error {
	return run("redis-server", "--protected-mode", "no", "--save", "", "--syslog-ident", answer)
}

func run(program string, arguments ...string) error {
	command := exec.Command(program, arguments...)
	command.Stdout, command.Stderr = os.Stdout, os.Stderr
	return command.Run()
}

func postgresProgram(name string) string {
	found := must(filepath.Glob("/usr/lib/postgresql/*/bin/" + name))
	if len(found) == 0 {
		log.Fatal(name, " is missing: install the package postgresql")
	}
	return found[len(found)-1]
}
