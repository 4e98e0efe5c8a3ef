import { DedupError } from './errors.js';
import { parseToken, type Settings } from './settings.js';
import { sleep } from './timing.js';

/** Caches the bearer token. */
export class Token {
  value: string | undefined;
  /** Explains why the token function has not supplied a current token. */
  error: string | undefined;
  private refreshing: Promise<void> | undefined;

  constructor(
    private readonly source: Settings['token'],
    private readonly timeoutMs: number,
  ) {
    if (typeof source === 'function') this.error = 'the token function did not return in time';
    else this.value = source;
  }

  /** Concurrent requests share one call of the token function. */
  refresh(): Promise<void> {
    return (this.refreshing ??= sleep(this.timeoutMs, undefined, this.load()).finally(() => {
      this.refreshing = undefined;
    }));
  }

  private async load(): Promise<void> {
    if (typeof this.source !== 'function') return;
    try {
      this.value = parseToken(await this.source());
      this.error = undefined;
    } catch (error) {
      // An identity provider's error text may contain credentials.
      const { code, name } = Object(error) as NodeJS.ErrnoException;
      this.error = `the token function failed: ${error instanceof DedupError ? error.message : (code ?? name)}`;
    }
  }
}
