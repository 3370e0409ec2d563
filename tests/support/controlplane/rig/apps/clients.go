package main

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
)

const (
	// Between two requests, and between two attempts to connect.
	interval = 200 * time.Millisecond
	// Of one gRPC or HTTP/2 call.
	deadline = time.Second
)

// A client has its library's default keepalives and timeouts.
type client struct {
	Protocol string  `json:"protocol"`
	Address  string  `json:"address"`
	Route    string  `json:"route"`
	Events   []event `json:"events"`
}

// An event is a result that differs from the one before it.
type event struct {
	At time.Time `json:"at"`
	// One of "answer", "timeout" and "error".
	Kind string `json:"kind"`
	// The server's name, or the error.
	Detail string `json:"detail"`
}

// Each returns the step that its client repeats.
var protocols = map[string]func(*client, context.Context) func() error{
	"grpc":   (*client).grpc,
	"http2":  (*client).http2,
	"stream": (*client).stream,
	"psql":   (*client).psql,
	"redis":  (*client).redis,
}

func startClient(ctx context.Context, protocol, address, route string) *client {
	c := &client{protocol, address, route, []event{}}
	go func() {
		// A SYN that is sent before kube-proxy knows the Service is never translated.
		if conn := dialUntilConnected(ctx, address); conn != nil {
			conn.Close()
		}
		step := protocols[protocol](c, ctx)
		for ticks := time.Tick(interval); ctx.Err() == nil; <-ticks {
			err := step()
			if errors.Is(err, context.DeadlineExceeded) || status.Code(err) == codes.DeadlineExceeded {
				c.record("timeout", "")
			} else if err != nil {
				c.record("error", err.Error())
			}
		}
	}()
	return c
}

func (c *client) record(kind, detail string) {
	lock.Lock()
	defer lock.Unlock()
	if last := len(c.Events) - 1; last < 0 || c.Events[last].Kind != kind || c.Events[last].Detail != detail {
		c.Events = append(c.Events, event{time.Now(), kind, detail})
	}
}

func (c *client) received(text string) {
	if server, isAnswer := strings.CutPrefix(text, answerPrefix); isAnswer {
		c.record("answer", server)
	}
}

func (c *client) readLines(from io.Reader) error {
	lines := bufio.NewScanner(from)
	for lines.Scan() {
		c.received(lines.Text())
	}
	return lines.Err()
}

func (c *client) grpc(ctx context.Context) func() error {
	conn := must(grpc.NewClient(c.Address, grpc.WithTransportCredentials(insecure.NewCredentials())))
	context.AfterFunc(ctx, func() { conn.Close() })
	return func() error {
		call, cancel := context.WithTimeout(ctx, deadline)
		defer cancel()
		list, err := grpc_health_v1.NewHealthClient(conn).List(call, &grpc_health_v1.HealthListRequest{})
		for service := range list.GetStatuses() {
			c.received(service)
		}
		return err
	}
}

func (c *client) http2(ctx context.Context) func() error {
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.Proxy = nil
	transport.TLSClientConfig = &tls.Config{InsecureSkipVerify: true}
	context.AfterFunc(ctx, transport.CloseIdleConnections)
	web := http.Client{Transport: transport, Timeout: deadline}
	return func() error {
		response, err := web.Get("https://" + c.Address)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if response.ProtoMajor != 2 {
			return fmt.Errorf("the server answered with %s", response.Proto)
		}
		return c.readLines(response.Body)
	}
}

func (c *client) stream(ctx context.Context) func() error {
	return func() error {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", c.Address)
		if err != nil {
			return err
		}
		defer conn.Close()
		defer context.AfterFunc(ctx, func() { conn.Close() })()
		return cmp.Or(c.readLines(conn), io.EOF)
	}
}

func (c *client) psql(ctx context.Context) func() error {
	script := fmt.Sprintln(`show cluster_name \watch`, interval.Seconds())
	return c.program(ctx, script, postgresProgram("psql"), "-At", "-U", "postgres")
}

func (c *client) redis(ctx context.Context) func() error {
	return c.program(ctx, "", "redis-cli", "-r", "-1", "-i", fmt.Sprint(interval.Seconds()), "config", "get", "syslog-ident")
}

// Both programs repeat one query on one connection, and exit when that fails.
func (c *client) program(ctx context.Context, input, name string, arguments ...string) func() error {
	host, port, _ := net.SplitHostPort(c.Address)
	return func() error {
		command := exec.CommandContext(ctx, name, append([]string{"-h", host, "-p", port}, arguments...)...)
		var message strings.Builder
		command.Stdin, command.Stderr = strings.NewReader(input), &message
		output := must(command.StdoutPipe())
		if err := command.Start(); err != nil {
			return err
		}
		c.readLines(output)
		exit := command.Wait()
		return fmt.Errorf("%v: %s", exit, message.String())
	}
}
