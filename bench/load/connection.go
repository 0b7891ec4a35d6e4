package main

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"io"
	"log"
	"net"
	"os"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

var formatter = kmsg.NewRequestFormatter(kmsg.FormatterClientID("load"))

// connection is a TCP connection that exchanges Kafka's frames. It costs far less CPU time than a client library.
// It supports only versions of requests that have no tagged fields.
type connection struct {
	net.Conn
	reader *bufio.Reader
	buffer []byte
}

func dial(address string) *connection {
	conn := must(net.DialTimeout("tcp", address, 5*time.Second))
	if config := tlsConfig(); config != nil {
		config.ServerName, _, _ = net.SplitHostPort(address)
		conn = tls.Client(conn, config)
	}
	return &connection{Conn: conn, reader: bufio.NewReaderSize(conn, 1<<16)}
}

// tlsConfig returns nil if connections are plaintext.
func tlsConfig() *tls.Config {
	if *authorityFile == "" {
		return nil
	}
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	if !config.RootCAs.AppendCertsFromPEM(must(os.ReadFile(*authorityFile))) {
		log.Fatalf("%s has no PEM certificate", *authorityFile)
	}
	if *certificateFile != "" {
		config.Certificates = []tls.Certificate{must(tls.LoadX509KeyPair(*certificateFile, *certificateFile))}
	}
	return config
}

// encode returns a request's frame. Responses arrive in order, so the correlation id is not needed.
func encode(request kmsg.Request) []byte {
	return formatter.AppendRequest(nil, request, 0)
}

// receive returns the body of the next response, which is valid until the next call.
func (c *connection) receive() []byte {
	var prefix [4]byte
	must(io.ReadFull(c.reader, prefix[:]))
	length := int(binary.BigEndian.Uint32(prefix[:]))
	if length < 4 || length > 1<<30 {
		log.Fatalf("%s is not a plaintext Kafka listener: it sent a frame of %d bytes", c.RemoteAddr(), length)
	}
	c.buffer = slices.Grow(c.buffer[:0], length)[:length]
	must(io.ReadFull(c.reader, c.buffer))
	return c.buffer[4:] // after the correlation id
}

// call sends a request and decodes its response, whose byte slices are valid until the next call.
func (c *connection) call(request kmsg.Request) kmsg.Response {
	check(c.SetDeadline(time.Now().Add(time.Minute)))
	must(c.Write(encode(request)))
	response := request.ResponseKind()
	check(response.ReadFrom(c.receive()))
	return response
}
