// A list as a page sees it, and the effect of each message on it.

import type { Column, Counts, Failure, Message, Row, Skipped } from './protocol';

export interface List<T = unknown> {
  /** A `stale` list keeps its last rows while the client reconnects. A `failed` one has none. */
  status: 'loading' | 'live' | 'stale' | 'failed';
  failure?: Failure;
  columns: Column[];
  skipped: Skipped[];
  /** The rows from `offset` on. An unchanged row keeps its identity. */
  rows: Row<T>[];
  offset: number;
  /** The number of rows that match the view's text and states. */
  total: number;
  /** The rows that match the view's text, by state. */
  counts: Counts;
}

export const LOADING: List<never> = {
  status: 'loading',
  columns: [],
  skipped: [],
  rows: [],
  offset: 0,
  total: 0,
  counts: {},
};

/** Whether the same subscription or request may succeed later. The code 0 means that nothing has answered. */
export function isPassing({ code }: { code: number }): boolean {
  return code === 0 || code === 429 || code >= 500;
}

export function interrupted(list: List): List {
  return list.status === 'live' ? { ...list, status: 'stale' } : list;
}

export function applied(list: List, message: Message): List {
  switch (message.type) {
    case 'start': {
      // The old rows stay until the new ones replace them, unless their cells no longer fit.
      const names = (columns: Column[]) => columns.map((column) => column.name).join('\n');
      const kept = names(list.columns) === names(message.columns) ? list : LOADING;
      return { ...kept, columns: message.columns, skipped: message.skipped };
    }
    case 'rows': {
      const { order, offset, total, counts } = message;
      // A window is short, and a map of it would leave more garbage.
      const known = message.rows.concat(list.rows);
      const ids = known.map((row) => row.id);
      const rows = (order ?? ids.slice(message.rows.length))
        .map((id) => known[ids.indexOf(id)])
        .filter((row) => row !== undefined);
      const { columns, skipped } = list;
      return { status: 'live', columns, skipped, rows, offset, total, counts };
    }
    case 'error': {
      const failure = { code: message.code, reason: message.reason, message: message.message };
      return isPassing(failure) && (list.status === 'live' || list.status === 'stale')
        ? { ...list, status: 'stale', failure }
        : { ...LOADING, status: 'failed', failure };
    }
    case 'alive':
      return list;
  }
}
