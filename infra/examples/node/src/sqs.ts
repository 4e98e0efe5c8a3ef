// An Amazon SQS consumer that skips duplicate orders. See docs/guides/sqs.md.
import { setTimeout as sleep } from 'node:timers/promises';
import { type Message, SQS } from '@aws-sdk/client-sqs';
import { Client, DedupError } from 'dedup-client';
import { charge, parseOrder } from './orders.js';

const CONCURRENCY = 4;
const topic = process.env.TOPIC ?? 'orders';
const QueueUrl = process.env.QUEUE_URL;
const VisibilityTimeout = Number(process.env.VISIBILITY_TIMEOUT_S ?? 30);
if (!QueueUrl) throw new Error('set QUEUE_URL to the URL of the queue');

const sqs = new SQS();
const dedup = new Client();
const stopping = new AbortController();

async function processOrder(message: Message): Promise<void> {
  const order = parseOrder(message.Body);
  const key = { key: order.id, sentAt: message.Attributes?.SentTimestamp };
  for (;;) {
    try {
      await dedup.processOnce(topic, key, (work) => charge(order, work.signal), { group: 'billing' });
      return;
    } catch (error) {
      if (!(error instanceof DedupError) || error.advice !== 'hold' || error.handlerRan) throw error;
      // Wait here, because each redelivery counts towards maxReceiveCount.
      await sleep(error.retryAfterMs, undefined, { signal: stopping.signal });
    }
  }
}

async function handle(message: Message): Promise<void> {
  const receipt = { QueueUrl, ReceiptHandle: message.ReceiptHandle };
  const extend = () => void sqs.changeMessageVisibility({ ...receipt, VisibilityTimeout }).catch(console.error);
  const timer = setInterval(extend, (VisibilityTimeout * 1000) / 3);
  try {
    await processOrder(message);
    await sqs.deleteMessage(receipt);
  } catch (error) {
    if (error instanceof DedupError && error.advice === 'stop') throw error;
    // SQS redelivers the message, and dead-letters it after maxReceiveCount deliveries.
    console.error('message', message.MessageId, 'failed:', error);
  } finally {
    clearInterval(timer);
  }
}

async function poll(): Promise<void> {
  while (!stopping.signal.aborted) {
    const { Messages = [] } = await sqs.receiveMessage({
      QueueUrl,
      VisibilityTimeout,
      WaitTimeSeconds: 5,
      MessageSystemAttributeNames: ['SentTimestamp'],
    });
    for (const message of Messages) await handle(message);
  }
}

function stop(): void {
  stopping.abort();
}

function fail(error: unknown): void {
  console.error(error);
  process.exitCode = 1;
  stop();
}

const { Attributes } = await sqs.getQueueAttributes({ QueueUrl, AttributeNames: ['RedrivePolicy'] });
if (!Attributes?.RedrivePolicy) throw new Error('give the queue a redrive policy, or SQS will drop rejected messages');

process.once('SIGINT', stop).once('SIGTERM', stop);
await Promise.all(Array.from({ length: CONCURRENCY }, () => poll().catch(fail)));
await dedup.close();
