package main

import (
	"bytes"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
)

// port is memberlist's default.
const port = 7946

// The states of a member's simulated link.
const (
	open int32 = iota
	// deaf: incoming packets are dropped, and outgoing packets are delivered.
	deaf
	// held: packets in both directions are queued until the member is healed.
	held
	// dead: all packets are dropped. The sockets stay open, because the kernel would answer for a closed port.
	dead
)

// heldMax is the queue limit of a held member, for both directions together: one minute of the busiest member's
// packets. The oldest are dropped first.
const heldMax = 8192

// gate holds a member's fault state and its queued packets.
type gate struct {
	state   atomic.Int32
	mutex   sync.Mutex
	waiting []func()
}

// set changes the fault state. Queued packets are delivered if the new state is open, and dropped otherwise.
func (g *gate) set(state int32) {
	g.mutex.Lock()
	defer g.mutex.Unlock()
	g.state.Store(state)
	if state == open {
		go func(waiting []func()) {
			for _, pass := range waiting {
				pass()
			}
		}(g.waiting)
	}
	g.waiting = nil
}

// keeps queues pass for later if the member is held, and reports whether it did.
func (g *gate) keeps(pass func()) bool {
	if g.state.Load() != held {
		return false
	}
	g.mutex.Lock()
	defer g.mutex.Unlock()
	if g.state.Load() != held {
		return false
	}
	if len(g.waiting) == heldMax {
		g.waiting = g.waiting[1:]
	}
	g.waiting = append(g.waiting, pass)
	return true
}

// lines holds the simulated links of all members.
type lines struct {
	network int
	gates   map[string]*gate
	// The traffic totals of all members. For streams, only the payload is counted.
	datagrams, bytes atomic.Int64
}

func newLines(network, count int) *lines {
	l := &lines{network: network, gates: make(map[string]*gate, count)}
	for member := range count {
		l.gates[address(network, member)] = new(gate)
	}
	return l
}

func address(network, member int) string {
	return fmt.Sprintf("127.%d.%d.%d", network, (member+1)>>8, (member+1)&255)
}

func (l *lines) set(member int, state int32) {
	if gate, ok := l.gates[address(l.network, member)]; ok {
		gate.set(state)
	}
}

// isGone reports whether nothing answers at an address, not even the kernel.
func (l *lines) isGone(ip string) bool {
	gate, ok := l.gates[ip]
	if !ok {
		return false
	}
	state := gate.state.Load()
	return state == deaf || state == dead
}

// line is a member's simulated link: memberlist's own transport behind a gate.
type line struct {
	*memberlist.NetTransport
	*gate
	all     *lines
	packets chan *memberlist.Packet
	streams chan net.Conn
}

// plain must not implement memberlist's NodeAwareTransport, whose methods would bypass the gate.
var _ memberlist.Transport = (*plain)(nil)

type plain struct{ line *line }

func (l *lines) open(member int) (memberlist.Transport, error) {
	ip := address(l.network, member)
	transport, err := memberlist.NewNetTransport(&memberlist.NetTransportConfig{
		BindAddrs: []string{ip},
		BindPort:  port,
		Logger:    log.New(io.Discard, "", 0),
	})
	if err != nil {
		return nil, err
	}
	line := &line{
		NetTransport: transport,
		gate:         l.gates[ip],
		all:          l,
		packets:      make(chan *memberlist.Packet),
		streams:      make(chan net.Conn),
	}
	go line.hear()
	return &plain{line}, nil
}

// hear forwards incoming packets and streams while the line is open.
func (l *line) hear() {
	for {
		select {
		case packet := <-l.NetTransport.PacketCh():
			pass := func() { l.packets <- packet }
			if !l.keeps(pass) && l.state.Load() == open {
				pass()
			}
		case stream := <-l.NetTransport.StreamCh():
			pass := func() { l.streams <- &counted{stream, &l.all.bytes} }
			if l.keeps(pass) {
				continue
			}
			if l.state.Load() == open {
				pass()
			} else {
				// The peer waits until it times out, as it would for a dead host.
				time.AfterFunc(time.Minute, func() { stream.Close() })
			}
		}
	}
}

func (p *plain) FinalAdvertiseAddr(ip string, port int) (net.IP, int, error) {
	return p.line.FinalAdvertiseAddr(ip, port)
}

func (p *plain) PacketCh() <-chan *memberlist.Packet { return p.line.packets }

func (p *plain) StreamCh() <-chan net.Conn { return p.line.streams }

func (p *plain) Shutdown() error { return p.line.Shutdown() }

func (p *plain) WriteTo(b []byte, addr string) (time.Time, error) {
	switch p.line.state.Load() {
	case dead:
		return time.Now(), nil
	case held:
		late := bytes.Clone(b)
		if p.line.keeps(func() { p.line.send(late, addr) }) {
			return time.Now(), nil
		}
	}
	return p.line.send(b, addr)
}

func (l *line) send(b []byte, addr string) (time.Time, error) {
	l.all.datagrams.Add(1)
	l.all.bytes.Add(int64(len(b)))
	return l.WriteTo(b, addr)
}

// DialTimeout times out if either end drops incoming packets, because no handshake can complete. If the remote end
// is held, its kernel accepts the connection but the member does not respond.
func (p *plain) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	deadline := time.Now().Add(timeout)
	// Like a kernel that gets no reply, retry after one second and then back off exponentially.
	for pause := time.Second; p.line.state.Load() != open || p.line.all.isGone(host); pause *= 2 {
		left := time.Until(deadline)
		if left <= pause {
			time.Sleep(left)
			return nil, os.ErrDeadlineExceeded
		}
		time.Sleep(pause)
	}
	stream, err := p.line.DialTimeout(addr, time.Until(deadline))
	if err != nil {
		return nil, err
	}
	return &counted{stream, &p.line.all.bytes}, nil
}

// counted counts what one end writes to a stream.
type counted struct {
	net.Conn
	bytes *atomic.Int64
}

func (c *counted) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	c.bytes.Add(int64(n))
	return n, err
}
