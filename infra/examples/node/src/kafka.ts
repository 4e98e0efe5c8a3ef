// A kafkajs consumer that skips duplicate orders and keeps each partition's order. See docs/guides/kafka.md.
import { Client, followAdvice, type Work } from 'dedup-client';
import kafkajs, { type EachBatchPayload, type KafkaMessage } from 'kafkajs';
import { charge, orderFingerprint, parseOrder } from './orders.js';

const BATCH_SIZE = 100;
const topic = process.env.TOPIC ?? 'orders';
const group = `${topic}-billing`;
const sessionTimeout = Number(process.env.SESSION_TIMEOUT_MS ?? 30_000);

const kafka = new kafkajs.Kafka({ brokers: (process.env.KAFKA_BROKERS ?? 'localhost:9092').split(',') });
const consumer = kafka.consumer({ groupId: group, sessionTimeout, heartbeatInterval: 1000, maxWaitTimeInMs: 1000 });
const producer = kafka.producer({ createPartitioner: kafkajs.Partitioners.DefaultPartitioner });
const dedup = new Client();

// A replayed dead letter has its original time in a header.
const sentAt = (message: KafkaMessage) => Number(message.headers?.['sent-at']) || Number(message.timestamp);

// The event id comes from the payload. The record's key usually names an entity, which has many events.
function key(message: KafkaMessage) {
  const order = parseOrder(message.value?.toString());
  return { key: order.id, fingerprint: orderFingerprint(order), sentAt: sentAt(message) };
}

const handle = (message: KafkaMessage, work: Work) => charge(parseOrder(message.value?.toString()), work.signal);

async function deadLetter(message: KafkaMessage, error: unknown): Promise<void> {
  console.error('offset', message.offset, 'is dead-lettered:', String(error));
  const headers = { ...message.headers, 'sent-at': String(sentAt(message)), error: String(error) };
  await producer.send({ topic: `${topic}.dead`, messages: [{ key: message.key, value: message.value, headers }] });
}

/** Returns false if a message must wait. kafkajs then fetches again from the first unresolved offset. */
async function processMessages(messages: KafkaMessage[], partition: EachBatchPayload): Promise<boolean> {
  // Without a committed offset, a restart with `fromBeginning: false` would skip these messages.
  const start = messages.slice(0, 1).map(({ offset }) => ({ partition: partition.batch.partition, offset }));
  await partition.commitOffsetsIfNecessary({ topics: [{ topic, partitions: start }] });
  for (const outcome of await dedup.processBatch(topic, messages, handle, { key, group })) {
    const isSettled = await followAdvice(outcome, {
      ack: () => true,
      deadLetter: ({ error }) => deadLetter(outcome.message, error).then(() => true),
      hold: ({ error, retryAfterMs }) => {
        console.warn('offset', outcome.message.offset, 'waits:', String(error));
        setTimeout(partition.pause(), retryAfterMs).unref();
        return false;
      },
      stop: ({ error }) => {
        fail(error);
        return false;
      },
    });
    if (!isSettled) return false;
    partition.resolveOffset(outcome.message.offset);
  }
  return true;
}

async function eachBatch(partition: EachBatchPayload): Promise<void> {
  // kafkajs sends no heartbeats while this function runs.
  const timer = setInterval(() => void partition.heartbeat().catch(() => undefined), 1000);
  try {
    const { messages } = partition.batch;
    for (let start = 0; start < messages.length && partition.isRunning(); start += BATCH_SIZE) {
      if (!(await processMessages(messages.slice(start, start + BATCH_SIZE), partition))) return;
      // This throws during a rebalance, which makes kafkajs rejoin the group.
      await partition.heartbeat();
    }
  } finally {
    clearInterval(timer);
  }
}

async function startConsumer(): Promise<void> {
  await producer.connect();
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  await consumer.run({ eachBatch, eachBatchAutoResolve: false });
}

async function shutDown(): Promise<void> {
  // Closing the client stops a batch after its running message. The consumer then commits the finished ones.
  // kafkajs cannot stop while it is joining its group.
  await Promise.all([dedup.close().catch(report), starting.then(() => consumer.disconnect())]);
  await producer.disconnect();
}

function report(error: unknown): void {
  console.error(error);
  process.exitCode = 1;
}

function fail(error: unknown): void {
  report(error);
  void shutDown();
}

consumer.on(consumer.events.CRASH, ({ payload }) => {
  if (payload.error.message.includes('compression not implemented')) {
    console.error('kafkajs has only GZIP built in; register a package for this codec in its CompressionCodecs');
  }
  if (!payload.restart) fail(payload.error);
});
const starting = startConsumer();
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => void shutDown());
await starting;
