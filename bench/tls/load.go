// Sends the request on standard input again and again over TLS, and prints the responses' number, their bytes and the
// seconds. It knows only Kafka's framing, so it costs both brokers' runs the same, and little.
package main

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

var (
	address          = flag.String("bootstrap", "", "host:port")
	authority        = flag.String("ca", "", "a PEM file")
	conns            = flag.Int("conns", 1, "connections")
	inFlight         = flag.Int("inflight", 1, "requests in flight on each connection")
	secs             = flag.Float64("secs", 3, "duration")
	most             = flag.Int("most", 1<<30, "the most requests on each connection")
	responses, bytes atomic.Int64
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func load(conn *tls.Conn, request []byte, until time.Time) {
	buffer := make([]byte, 2<<20)
	for sent, answered := 0, 0; ; answered++ {
		for ; sent-answered < *inFlight && sent < *most && time.Now().Before(until); sent++ {
			must(conn.Write(request))
		}
		if sent == answered {
			responses.Add(int64(answered))
			return
		}
		must(io.ReadFull(conn, buffer[:4]))
		bytes.Add(int64(must(io.ReadFull(conn, buffer[:binary.BigEndian.Uint32(buffer)]))))
	}
}

func main() {
	flag.Parse()
	request := must(io.ReadAll(os.Stdin))
	config := &tls.Config{RootCAs: x509.NewCertPool(), DynamicRecordSizingDisabled: true}
	config.RootCAs.AppendCertsFromPEM(must(os.ReadFile(*authority)))
	connections := make([]*tls.Conn, *conns)
	for i := range connections {
		connections[i] = must(tls.Dial("tcp", *address, config))
	}
	var running sync.WaitGroup
	began := time.Now()
	for _, conn := range connections {
		running.Add(1)
		go func(conn *tls.Conn) {
			defer running.Done()
			load(conn, request, began.Add(time.Duration(*secs*1e9)))
		}(conn)
	}
	running.Wait()
	suite := tls.CipherSuiteName(connections[0].ConnectionState().CipherSuite)
	fmt.Println(responses.Load(), bytes.Load(), time.Since(began).Seconds(), suite)
}
