// Serializes one value of each format with Confluent's Go client, reads it back with a second client, and prints the bytes.
package main

import (
	"encoding/json"
	"os"

	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/avrov2"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/jsonschema"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/protobuf"
	"google.golang.org/protobuf/types/known/apipb"
)

type Order struct {
	Name string `avro:"name" json:"name"`
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func client() schemaregistry.Client {
	return must(schemaregistry.NewClient(schemaregistry.NewConfig(os.Args[1])))
}

func roundTrip(kind string, writer serde.Serializer, reader serde.Deserializer, value, empty any) {
	data := must(writer.Serialize("go-"+kind, value))
	read := must(empty, reader.DeserializeInto("go-"+kind, data, empty))
	must(0, json.NewEncoder(os.Stdout).Encode(map[string]any{"kind": kind, "data": data, "read": read}))
}

func main() {
	if os.Args[1] == "agent" {
		serveCommands(os.Args[2])
		return
	}
	for _, registers := range []bool{true, false} {
		a, j, p := avrov2.NewSerializerConfig(), jsonschema.NewSerializerConfig(), protobuf.NewSerializerConfig()
		a.AutoRegisterSchemas, j.AutoRegisterSchemas, p.AutoRegisterSchemas = registers, registers, registers
		roundTrip("AVRO",
			must(avrov2.NewSerializer(client(), serde.ValueSerde, a)),
			must(avrov2.NewDeserializer(client(), serde.ValueSerde, avrov2.NewDeserializerConfig())),
			&Order{"pear"}, &Order{})
		roundTrip("JSON",
			must(jsonschema.NewSerializer(client(), serde.ValueSerde, j)),
			must(jsonschema.NewDeserializer(client(), serde.ValueSerde, jsonschema.NewDeserializerConfig())),
			&Order{"pear"}, &Order{})
		roundTrip("PROTOBUF",
			must(protobuf.NewSerializer(client(), serde.ValueSerde, p)),
			must(protobuf.NewDeserializer(client(), serde.ValueSerde, protobuf.NewDeserializerConfig())),
			&apipb.Mixin{Name: "pear"}, &apipb.Mixin{})
	}
}
