// Serializes one value of each format with Confluent's client, reads it back with a second client, and prints the bytes.
const { create } = require('@bufbuild/protobuf')
const { MixinSchema } = require('@bufbuild/protobuf/wkt')
const confluent = require('@confluentinc/schemaregistry')

const client = () => new confluent.SchemaRegistryClient({ baseURLs: [process.argv[2]] })
const order = { name: 'pear' }

async function main() {
  for (const settings of [{ autoRegisterSchemas: true }, { useLatestVersion: true }]) {
    for (const [format, value] of [['Avro', order], ['Json', order], ['Protobuf', create(MixinSchema, order)]]) {
      const kind = format.toUpperCase()
      const writer = new confluent[`${format}Serializer`](client(), confluent.SerdeType.VALUE, settings)
      const reader = new confluent[`${format}Deserializer`](client(), confluent.SerdeType.VALUE, {})
      writer.registry?.add(MixinSchema)
      const data = await writer.serialize(`js-${kind}`, value)
      const read = await reader.deserialize(`js-${kind}`, data)
      console.log(JSON.stringify({ kind, data: data.toString('base64'), read }))
    }
  }
}

main()
