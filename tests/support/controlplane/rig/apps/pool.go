package main

import (
	"bufio"
	"context"
	"net"
	"time"
)

// A pool is a set of echo connections that never reconnect.
type pool []*connection

type connection struct {
	conn net.Conn
	// One of "connecting", "open", "pinged" and "closed: ERROR".
	state string
}

// open connects to address until it reaches server. A busy connection then sends a byte each second.
func open(ctx context.Context, address, server string, isBusy bool) *connection {
	c := &connection{state: "connecting"}
	go func() {
		conn := dialServer(ctx, address, server)
		if conn == nil {
			return
		}
		context.AfterFunc(ctx, func() { conn.Close() })
		if isBusy {
			go func() {
				for ; ctx.Err() == nil; time.Sleep(time.Second) {
					conn.Write([]byte{0})
				}
			}()
		}
		var err error
		for ; err == nil; _, err = conn.Read([]byte{0}) {
			c.set(conn, "open")
		}
		c.set(conn, "closed: "+err.Error())
	}()
	return c
}

func (c *connection) set(conn net.Conn, state string) {
	lock.Lock()
	defer lock.Unlock()
	c.conn, c.state = conn, state
}

// ping sends a byte on each open connection, which is "open" again once it has received one.
func (p pool) ping() {
	for _, c := range p {
		if c.state == "open" {
			c.state = "pinged"
			c.conn.Write([]byte{0})
		}
	}
}

func (p pool) states() []string {
	states := []string{}
	for _, c := range p {
		states = append(states, c.state)
	}
	return states
}

// dialServer returns nil if ctx ends first.
func dialServer(ctx context.Context, address, server string) net.Conn {
	for ; ; time.Sleep(interval) {
		conn := dialUntilConnected(ctx, address)
		if conn == nil {
			return nil
		}
		if line, _ := bufio.NewReader(conn).ReadString('\n'); line == answerPrefix+server+"\n" {
			return conn
		}
		conn.Close()
	}
}

// dialUntilConnected returns a connection without keepalives, or nil if ctx ends first.
func dialUntilConnected(ctx context.Context, address string) net.Conn {
	dialer := net.Dialer{Timeout: deadline, KeepAlive: -1}
	for ; ctx.Err() == nil; time.Sleep(interval) {
		if conn, err := dialer.DialContext(ctx, "tcp", address); err == nil {
			return conn
		}
	}
	return nil
}
