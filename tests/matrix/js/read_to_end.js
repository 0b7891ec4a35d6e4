// Reads partition 0 of each BOOTSTRAP/TOPIC with KafkaJS, and prints the values and the remaining lag.

import { setTimeout as pause } from 'node:timers/promises'
import kafkajs from 'kafkajs'

const PATIENCE = 30_000 // milliseconds

async function readToEnd(target) {
  const [bootstrap, topic] = target.split('/')
  const kafka = new kafkajs.Kafka({ brokers: [bootstrap], connectionTimeout: PATIENCE, logLevel: kafkajs.logLevel.NOTHING })
  const consumer = kafka.consumer({ groupId: `kafkajs-${topic}`, retry: { retries: 20, maxRetryTime: 1000 } })
  const seen = { values: [], lag: null }
  const caughtUp = new Promise(resolve => {
    consumer.on(consumer.events.END_BATCH_PROCESS, ({ payload }) => {
      seen.lag = Number(payload.offsetLag)
      if (seen.lag === 0) resolve()
    })
  })
  await consumer.subscribe({ topic, fromBeginning: true })
  await consumer.run({ eachMessage: async ({ message }) => seen.values.push(String(message.value)) })
  await Promise.race([caughtUp, pause(PATIENCE)])
  console.log(JSON.stringify({ fact: target, seen }))
}

await Promise.all(process.argv.slice(2).map(readToEnd))
process.exit(0)
