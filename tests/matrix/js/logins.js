// Takes logins as JSON on standard input. For each it prints the value that KafkaJS wrote and read, or the error.
import { readFileSync } from 'node:fs'
import { json } from 'node:stream/consumers'
import kafkajs from 'kafkajs'

async function roundTrip({ address, topic, mechanism, user, secret, ca, keystore }) {
  const own = keystore ? readFileSync(keystore) : undefined
  const sasl = { mechanism, username: user, password: secret, oauthBearerProvider: async () => ({ value: secret }) }
  const kafka = new kafkajs.Kafka({
    brokers: [address],
    ssl: { ca: readFileSync(ca), key: own, cert: own },
    sasl: mechanism ? sasl : undefined,
    connectionTimeout: 30_000,
    logLevel: kafkajs.logLevel.NOTHING,
  })
  const [producer, consumer] = [kafka.producer(), kafka.consumer({ groupId: topic, maxWaitTimeInMs: 50 })]
  try {
    await producer.connect()
    await producer.send({ topic, messages: [{ value: 'hello' }] })
    await consumer.connect()
    await consumer.subscribe({ topic, fromBeginning: true })
    return await new Promise(resolve => consumer.run({ eachMessage: async ({ message }) => resolve(`${message.value}`) }))
  } catch (error) {
    return `${error.name}: ${error.message}`
  } finally {
    await Promise.all([producer.disconnect(), consumer.disconnect()])
  }
}

for (const login of await json(process.stdin)) console.log(await roundTrip(login))
