// The application's part. Replace it with your own work.
import { OutcomeUnknown, PermanentFailure } from 'dedup-client';

export interface Order {
  id?: string;
  amount: number;
}

export function parseOrder(json = ''): Order {
  try {
    const { id, amount } = JSON.parse(json) as Order;
    return { id, amount };
  } catch {
    throw new PermanentFailure('the order is not a JSON object');
  }
}

/** Posts the order to PAYMENTS_URL, if that is set, and prints it. */
export async function charge(order: Order, signal: AbortSignal): Promise<void> {
  const body = JSON.stringify(order);
  if (process.env.PAYMENTS_URL) {
    const headers = { 'content-type': 'application/json' };
    const response = await fetch(process.env.PAYMENTS_URL, { method: 'POST', headers, body, signal });
    await response.body?.cancel();
    if (response.status === 402) throw new PermanentFailure('the card was declined');
    if ([502, 504].includes(response.status)) throw new OutcomeUnknown('a gateway lost the response');
    if (!response.ok) throw new Error(`the payment failed with status ${String(response.status)}`);
  }
  console.log(`charged ${body}`);
}
