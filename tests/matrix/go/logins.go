package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

type login struct {
	Address, Topic, Mechanism, User, Secret, CA, Keystore string
	Delegated                                             bool
}

// logIn takes logins as JSON on standard input. For each it prints the value that franz-go wrote and read, or the error.
func logIn() {
	var logins []login
	check(json.NewDecoder(os.Stdin).Decode(&logins))
	for _, one := range logins {
		fmt.Println(roundTrip(one))
	}
}

func roundTrip(l login) string {
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(must(os.ReadFile(l.CA)))
	options := []kgo.Opt{kgo.SeedBrokers(l.Address), kgo.DialTLSConfig(config), kgo.ConsumeTopics(l.Topic), kgo.ConsumerGroup(l.Topic)}
	if l.Keystore != "" {
		config.Certificates = []tls.Certificate{must(tls.LoadX509KeyPair(l.Keystore, l.Keystore))}
	} else {
		salted := scram.Auth{User: l.User, Pass: l.Secret, IsToken: l.Delegated}
		options = append(options, kgo.SASL(map[string]sasl.Mechanism{
			"PLAIN":         plain.Auth{User: l.User, Pass: l.Secret}.AsMechanism(),
			"SCRAM-SHA-256": salted.AsSha256Mechanism(),
			"SCRAM-SHA-512": salted.AsSha512Mechanism(),
			"OAUTHBEARER":   oauth.Auth{Token: l.Secret}.AsMechanism(),
		}[l.Mechanism]))
	}
	c := must(kgo.NewClient(options...))
	defer c.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := c.Ping(ctx); err != nil {
		return err.Error()
	}
	check(c.ProduceSync(ctx, &kgo.Record{Topic: l.Topic, Value: []byte("hello")}).FirstErr())
	fetches := c.PollRecords(ctx, 1)
	check(fetches.Err())
	return string(fetches.Records()[0].Value)
}
