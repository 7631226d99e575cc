// Reads a search into a buffer, and resumes it after a change of leader.

import type { LogBuffer } from './buffer';
import { Progress } from './progress';
import { Decoder, pathOf, type Search } from './search';

/** The server sends an item at least every 15 s. */
const SILENCE_MS_MAX = 40_000;

export interface Reading {
  phase: 'searching' | 'following' | 'resuming' | 'ended' | 'failed';
  /** Whether the past has filled the search's `tail`, so that there may be earlier lines. */
  hasEarlier: boolean;
  error?: unknown;
}

export interface Server {
  open(path: string, signal: AbortSignal): Promise<Response>;
  /** Whether the same request may succeed later. */
  isPassing(error: unknown): boolean;
  /** Waits before the next attempt. */
  pause(): Promise<void>;
}

/** Calls `changed` after each chunk, until the search has ended or `signal` aborts it. */
export async function read(
  server: Server,
  search: Search,
  buffer: LogBuffer,
  signal: AbortSignal,
  changed: (reading: Reading) => void,
): Promise<void> {
  const progress = new Progress();
  let reading: Reading = { phase: 'searching', hasEarlier: false };
  let hasPast = false;
  const tell = (change: Partial<Reading>) => {
    reading = { ...reading, ...change };
    if (!signal.aborted) changed(reading);
  };
  const endPast = (phase: Reading['phase']) => {
    const isFull = buffer.lines >= (search.tail ?? Infinity);
    tell({ phase, hasEarlier: hasPast ? reading.hasEarlier : isFull });
    hasPast = true;
  };

  while (!signal.aborted) {
    const since = progress.rewind();
    const path = pathOf(since ? { ...search, since, tail: undefined } : search);
    try {
      const decoder = new Decoder();
      for await (const chunk of chunks(server, path, signal)) {
        for (const item of decoder.decode(chunk)) {
          if (item.type === 'line' && progress.take(item)) buffer.add(item);
          else if (item.type === 'warning') buffer.note(`Lines may be missing: ${item.message}`);
          else if (item.type === 'caughtUp') endPast('following');
          else if (item.type === 'end') endPast('ended');
        }
        buffer.trim();
        tell({});
        if (reading.phase === 'ended') return;
      }
    } catch (error) {
      if (!server.isPassing(error)) {
        tell({ phase: 'failed', error });
        return;
      }
    }
    tell({ phase: 'resuming' });
    await server.pause();
  }
}

/** Ends without an error if the reply is cut off, or falls silent. */
async function* chunks(server: Server, path: string, signal: AbortSignal) {
  const reader = (await server.open(path, signal)).body?.getReader();
  if (!reader) return;
  const cancel = () => void reader.cancel().catch(() => undefined);
  try {
    for (;;) {
      const timer = setTimeout(cancel, SILENCE_MS_MAX);
      const part = await reader.read().catch(() => undefined);
      clearTimeout(timer);
      if (!part?.value) return;
      yield part.value;
    }
  } finally {
    cancel();
  }
}
