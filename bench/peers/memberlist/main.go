// A cluster of released memberlist members in one process, for the harness in bench/.
//
// It reads one command per line from standard input, and exits when the input ends:
//
//	kill I   drop all packets of member I
//	deaf I   drop its incoming packets
//	hold I   queue its packets in both directions
//	heal I   end its fault, and deliver the queued packets
//	sent     print the traffic counters
//
// It prints one event per line to standard output:
//
//	formed                 every member knows all others
//	did MS                 a command was applied
//	sent DATAGRAMS BYTES   the traffic so far
//	down MS BY ABOUT       member BY now considers member ABOUT dead
//	up MS BY ABOUT         member BY no longer considers member ABOUT dead
//
// Times are milliseconds since the program started, and members are numbered from 0.
// bench/peers/host implements the same protocol in Rust.
package main

import (
	"bufio"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"reflect"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// startWithin is the period over which the members' starts are spread.
const startWithin = time.Second

var (
	began = time.Now()
	out   = struct {
		sync.Mutex
		*bufio.Writer
	}{Writer: bufio.NewWriter(os.Stdout)}
)

// say prints one event line and flushes it.
func say(format string, rest ...any) {
	out.Lock()
	defer out.Unlock()
	fmt.Fprintf(out.Writer, format+"\n", rest...)
	out.Flush()
}

func sinceStart() int64 {
	return time.Since(began).Milliseconds()
}

// noticing reports changes in one member's view of the others.
type noticing struct {
	by     int
	formed *sync.WaitGroup
	mutex  sync.Mutex
	seen   map[string]bool
}

func (n *noticing) NotifyJoin(node *memberlist.Node) {
	n.mutex.Lock()
	defer n.mutex.Unlock()
	if n.seen[node.Name] {
		say("up %d %d %s", sinceStart(), n.by, node.Name)
		return
	}
	n.seen[node.Name] = true
	n.formed.Done()
}

func (n *noticing) NotifyLeave(node *memberlist.Node) {
	say("down %d %d %s", sinceStart(), n.by, node.Name)
}

func (n *noticing) NotifyUpdate(*memberlist.Node) {}

func main() {
	count := flag.Int("members", 50, "number of members")
	network := flag.Int("network", 32, "second octet of the members' addresses in 127.0.0.0/8")
	lean := flag.Bool("lean", false, "disable compression, which is on by default")
	flag.Parse()
	if err := run(*count, *network, *lean); err != nil {
		fmt.Fprintln(os.Stderr, "memberlist-peers:", err)
		os.Exit(1)
	}
}

func run(count, network int, lean bool) error {
	var formed sync.WaitGroup
	formed.Add(count * count)
	lines := newLines(network, count)
	members := make([]*memberlist.Memberlist, count)
	for i := range members {
		transport, err := lines.open(i)
		if err != nil {
			return err
		}
		config := memberlist.DefaultLANConfig()
		config.Name = strconv.Itoa(i)
		config.Transport = transport
		config.AdvertiseAddr, config.AdvertisePort = address(network, i), port
		config.BindAddr, config.BindPort = config.AdvertiseAddr, port
		config.EnableCompression = !lean
		config.Logger = log.New(io.Discard, "", 0)
		config.Events = &noticing{by: i, formed: &formed, seen: make(map[string]bool)}
		if members[i], err = memberlist.Create(config); err != nil {
			return err
		}
		// Stagger the starts, so that the members' timers do not fire together.
		time.Sleep(startWithin / time.Duration(count))
	}
	// Read commands while the cluster forms: the harness closes the input if it gives up waiting.
	formation := make(chan error, 1)
	go func() {
		err := join(members, network)
		if err == nil {
			formed.Wait()
			say("formed")
			return
		}
		formation <- err
	}()
	ended := make(chan error, 1)
	go func() { ended <- obey(lines) }()
	select {
	case err := <-formation:
		return err
	case err := <-ended:
		return err
	}
}

// join has each member exchange its member list with the first member. After two passes, all know each other.
//
// The resulting gossip is discarded. Each member would retransmit each join 12 times or more, and 500 members doing
// so on two cores miss their probes and never reach a steady state. Cluster formation is not measured.
func join(members []*memberlist.Memberlist, network int) error {
	seed := []string{fmt.Sprintf("%s:%d", address(network, 0), port)}
	queues := make([]*memberlist.TransmitLimitedQueue, len(members))
	for i, member := range members {
		// The type is public, the field is not.
		field := reflect.ValueOf(member).Elem().FieldByName("broadcasts")
		if !field.IsValid() || field.Type() != reflect.TypeOf(queues[i]) {
			return errors.New("this release of memberlist has no broadcasts field of the expected type")
		}
		queues[i] = (*memberlist.TransmitLimitedQueue)(field.UnsafePointer())
	}
	for range 2 {
		for _, member := range members[1:] {
			if _, err := member.Join(seed); err != nil {
				return err
			}
			for _, queue := range queues {
				queue.Reset()
			}
		}
	}
	return nil
}

// obey runs the harness's commands until standard input ends.
func obey(lines *lines) error {
	input := bufio.NewScanner(os.Stdin)
	for input.Scan() {
		var word string
		var member int
		fmt.Sscan(input.Text(), &word, &member)
		switch word {
		case "kill":
			lines.set(member, dead)
		case "deaf":
			lines.set(member, deaf)
		case "hold":
			lines.set(member, held)
		case "heal":
			lines.set(member, open)
		case "sent":
			say("sent %d %d", lines.datagrams.Load(), lines.bytes.Load())
			continue
		default:
			return fmt.Errorf("unknown command %q", input.Text())
		}
		say("did %d", sinceStart())
	}
	return input.Err()
}
