// An AWS Lambda function for an SQS queue that skips duplicate orders. See docs/guides/brokers.md.
import type { Context, SQSBatchResponse, SQSEvent, SQSRecord } from 'aws-lambda';
import { Client, type FailedDelivery, followAdvice } from 'dedup-client';
import { charge, orderFingerprint, parseOrder } from './orders.js';

const topic = process.env.TOPIC ?? 'orders';
const WORK_MS = 25_000;
const DEADLINE_MS = 10_000;
// One message's claim and work, its completion, close(), and a margin.
const RESERVE_MS = WORK_MS + 3 * DEADLINE_MS;

async function processOrder(dedup: Client, record: SQSRecord, context: Context): Promise<void> {
  if (context.getRemainingTimeInMillis() < RESERVE_MS) {
    const fix = "raise the function's timeout, and the queue's visibility timeout with it";
    throw new Error(`less than ${String(RESERVE_MS)} ms are left for this message; ${fix}`);
  }
  const order = parseOrder(record.body);
  const key = { key: order.id, fingerprint: orderFingerprint(order), sentAt: record.attributes.SentTimestamp };
  // A function cannot wait for long, so a blocked message returns to the queue.
  const options = { group: 'billing', whenBlocked: 'throw', signal: AbortSignal.timeout(WORK_MS) } as const;
  await dedup.processOnce(topic, key, (work) => charge(order, work.signal), options);
}

export async function handler({ Records }: SQSEvent, context: Context): Promise<SQSBatchResponse> {
  const dedup = new Client({ deadlineMs: DEADLINE_MS });
  const unfinished = new Set(Records);
  const stoppedGroups = new Set<string | undefined>();
  try {
    for (const record of Records) {
      if (stoppedGroups.has(record.attributes.MessageGroupId)) continue;
      const keep = ({ error }: FailedDelivery) => {
        console.error('message', record.messageId, 'failed:', error);
      };
      const ack = () => void unfinished.delete(record);
      await followAdvice(processOrder(dedup, record, context), { ack, hold: keep, deadLetter: keep });
      const isFifo = record.eventSourceARN.endsWith('.fifo');
      if (isFifo && unfinished.has(record)) stoppedGroups.add(record.attributes.MessageGroupId);
    }
  } finally {
    // Lambda freezes the process after the return. Throwing here would redeliver finished messages.
    await dedup.close().catch(console.error);
  }
  return { batchItemFailures: Array.from(unfinished, ({ messageId }) => ({ itemIdentifier: messageId })) };
}
