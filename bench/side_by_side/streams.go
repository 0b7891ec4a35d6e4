// Appends 100-byte records to a new stream of Redis or of NATS JetStream (file storage), waits for each
// acknowledgement, and deletes the stream. It prints one line of JSON, like the load generator for Kafka.
package main

import (
	"bufio"
	"flag"
	"fmt"
	"log"
	"net"
	"strings"
	"time"
)

var (
	protocol = flag.String("protocol", "redis", "redis or nats")
	address  = flag.String("bootstrap", "", "host:port")
	conns    = flag.Int("conns", 1, "connections")
	inFlight = flag.Int("inflight", 1, "requests in flight on each connection")
	secs     = flag.Float64("secs", 3, "duration")
	stream   = fmt.Sprint("rafka-bench-", time.Now().UnixNano())
)

type client struct {
	net.Conn
	lines *bufio.Reader
	inbox string
}

func dial(number int) client {
	conn, err := net.Dial("tcp", *address)
	if err != nil {
		log.Fatal(err)
	}
	c := client{conn, bufio.NewReader(conn), fmt.Sprint(stream, "-inbox-", number)}
	if *protocol == "nats" {
		fmt.Fprintf(c, "CONNECT {\"verbose\":false}\r\nSUB %s 1\r\n", c.inbox)
	}
	return c
}

func (c client) publish(subject, body string) []byte {
	return fmt.Appendf(nil, "PUB %s %s %d\r\n%s\r\n", subject, c.inbox, len(body), body)
}

// await reads up to the last line of the next reply.
func (c client) await() {
	for {
		line, err := c.lines.ReadString('\n')
		switch {
		case err != nil || line[0] == '-' || strings.Contains(line, `"error"`):
			log.Fatal(line, err)
		case line == "PING\r\n":
			fmt.Fprint(c, "PONG\r\n")
		case line[0] != '$' && !strings.HasPrefix(line, "MSG") && !strings.HasPrefix(line, "INFO"):
			return
		}
	}
}

func (c client) load(until time.Time) (acknowledged int) {
	value := strings.Repeat("v", 100)
	request := c.publish(stream, value)
	if *protocol == "redis" {
		request = []byte("*5\r\n")
		for _, word := range []string{"XADD", stream, "*", "v", value} {
			request = fmt.Appendf(request, "$%d\r\n%s\r\n", len(word), word)
		}
	}
	for sent := 0; ; acknowledged++ {
		for ; sent-acknowledged < *inFlight && time.Now().Before(until); sent++ {
			c.Write(request)
		}
		if sent == acknowledged {
			return
		}
		c.await()
	}
}

func main() {
	flag.Parse()
	admin, remove := dial(*conns), []byte("UNLINK "+stream+"\r\n")
	if *protocol == "nats" {
		admin.Write(admin.publish("$JS.API.STREAM.CREATE."+stream, `{"name":"`+stream+`","storage":"file"}`))
		admin.await()
		remove = admin.publish("$JS.API.STREAM.DELETE."+stream, "")
	}
	began, counts, total := time.Now(), make(chan int), 0
	for i := 0; i < *conns; i++ {
		go func(c client) { counts <- c.load(began.Add(time.Duration(*secs * 1e9))) }(dial(i))
	}
	for i := 0; i < *conns; i++ {
		total += <-counts
	}
	fmt.Printf("{\"requests\":%d,\"secs\":%f}\n", total, time.Since(began).Seconds())
	admin.Write(remove)
	admin.await()
}
