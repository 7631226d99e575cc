import { afterEach, beforeEach, expect, test, vi } from 'vitest';

import { Live, type Command, type List, type Message, type Row, type Transport } from './live';

type Server = Parameters<Transport['open']>[0];

function setUp(isSignedOut = false) {
  const servers: Server[] = [];
  const sent: Command[] = [];
  const lists: List[] = [];
  const live = new Live({
    open(on) {
      servers.push(on);
      return { send: (command) => void sent.push(command), close: () => undefined };
    },
    isSignedOut: () => Promise.resolve(isSignedOut),
  });
  const pods = live.list({ kinds: ['v1/pods'] });
  const leave = pods.subscribe((list) => void lists.push(list));
  const shown = () => [lists.at(-1)?.status, ...(lists.at(-1)?.rows ?? []).map((row) => row.name)];
  return { live, pods, leave, servers, sent, shown };
}

function rows(names: Record<number, string>, order?: number[]): Message {
  const rows = Object.entries(names).map(([id, name]) => ({ id: Number(id), name }) as Row);
  return { type: 'rows', id: 1, total: 9, counts: {}, offset: 0, rows, ...(order && { order }) };
}

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

test('updates replace rows and reorder them', () => {
  const { servers, shown } = setUp();
  servers[0]?.open();
  servers[0]?.message(rows({ 1: 'a', 2: 'b' }, [1, 2]));
  servers[0]?.message(rows({ 2: 'B' }));
  expect(shown()).toEqual(['live', 'a', 'B']);
  servers[0]?.message(rows({ 3: 'c' }, [3, 1]));
  expect(shown()).toEqual(['live', 'c', 'a']);
});

test('silent socket is replaced, and the newest view is subscribed', () => {
  const { pods, servers, sent, shown } = setUp();
  servers[0]?.open();
  servers[0]?.message(rows({ 1: 'a' }, [1]));
  vi.advanceTimersByTime(13_000);
  expect(shown()).toEqual(['stale', 'a']);
  pods.show({ offset: 5 });
  servers[1]?.open();
  expect(sent.at(-1)).toMatchObject({ type: 'subscribe', view: { offset: 5 } });
  servers[1]?.message(rows({ 1: 'z' }, [1]));
  expect(shown()).toEqual(['live', 'z']);
});

test.each([
  [503, 2],
  [403, 1],
])('error %i leads to %i subscriptions', (code, count) => {
  const { servers, sent } = setUp();
  servers[0]?.open();
  servers[0]?.message({ type: 'error', id: 1, code, reason: '', message: '' });
  vi.advanceTimersByTime(5000);
  expect(sent).toHaveLength(count);
});

test('ended session stops the attempts', async () => {
  const { live, servers } = setUp(true);
  const states: string[] = [];
  live.connection.subscribe((state) => void states.push(state));
  servers[0]?.close();
  await vi.advanceTimersByTimeAsync(60_000);
  expect([states.at(-1), servers.length]).toEqual(['signed-out', 1]);
});

test("sign-out in another tab removes the user's rows", () => {
  const { servers, shown } = setUp();
  servers[0]?.open();
  servers[0]?.message(rows({ 1: 'a' }, [1]));
  servers[0]?.message({ type: 'error', id: null, code: 401, reason: '', message: '' });
  expect(shown()).toEqual(['loading']);
});

test('last reader ends the list, and then the socket', () => {
  const { live, leave, servers, sent } = setUp();
  const states: string[] = [];
  live.connection.subscribe((state) => void states.push(state));
  servers[0]?.open();
  leave();
  expect(sent.at(-1)).toEqual({ type: 'close', id: 1 });
  vi.advanceTimersByTime(60_000);
  expect([states.at(-1), servers.length]).toEqual(['idle', 1]);
});

test('prepared socket serves the first list, or closes without one', () => {
  const opened: string[] = [];
  const live = new Live({
    open(on) {
      opened.push('open');
      setTimeout(() => on.open());
      return { send: ({ type }) => void opened.push(type), close: () => void opened.push('end') };
    },
    isSignedOut: () => Promise.resolve(false),
  });
  live.prepare();
  vi.advanceTimersByTime(6000);
  live.prepare();
  vi.advanceTimersByTime(100);
  live.list({ kinds: ['v1/pods'] }).subscribe(() => undefined);
  vi.advanceTimersByTime(6000);
  expect(opened).toEqual(['open', 'end', 'open', 'subscribe']);
});
