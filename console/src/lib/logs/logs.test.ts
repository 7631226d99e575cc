import { expect, test } from 'vitest';
import { LogBuffer } from './buffer';
import { piecesOf, visible } from './pieces';
import { Progress } from './progress';
import { read, type Reading } from './reader';
import { Decoder, literal, pathOf, wordsOf, type Item, type Line, type Search } from './search';

const SEARCH: Search = { namespace: 'shop', plural: 'deployments', name: 'web', follow: true };

function line(text: string, change: Partial<Line> = {}): Line {
  const source = { node: 'a', pod: 'web-0', uid: '1', container: 'app', run: 0, stream: 'stdout' };
  return { time: '2026-01-31T10:00:00Z', ...source, text, ...change };
}

function at(time: string, node = 'a'): Item & Line {
  return { type: 'line', ...line(time, { time: `2026-01-31T10:${time}Z`, node }) };
}

const texts = (buffer: LogBuffer) => buffer.entries.map((entry) => entry.text);

test('a search names only the parameters that are set', () => {
  const search = { ...SEARCH, grep: literal('a+b &c'), container: '', ignoreCase: false, tail: 5 };
  expect(pathOf(search)).toBe(
    '/fairlead/v1/namespaces/shop/logs/deployments/web?follow=true&grep=a%5C%2Bb%20%26c&tail=5',
  );
  expect(wordsOf(search).join(' ')).toBe(
    'netctl logs deployment/web -n shop --grep a\\+b &c --tail 5 -f',
  );
});

test('a chunk may end within a character', () => {
  const items = [{ type: 'warning', message: 'größer' }, { type: 'end' }];
  const bytes = new TextEncoder().encode(items.map((item) => `${JSON.stringify(item)}\n`).join(''));
  const decoder = new Decoder();
  expect([...bytes].flatMap((byte) => decoder.decode(Uint8Array.of(byte)))).toEqual(items);
});

test('a resumed search shows each line once', () => {
  const progress = new Progress();
  const fresh = (...lines: Line[]) =>
    lines.filter((one) => progress.take(one)).map((one) => one.text);
  expect(progress.rewind()).toBeUndefined();
  expect(fresh(at('00:00'), at('05:00'), at('05:00.5'))).toHaveLength(3);
  expect(progress.rewind()).toBe('2026-01-31T10:04:00.500000000Z');
  expect(fresh(at('04:30', 'b'), at('05:00'), at('05:00.5'), at('05:00.5'), at('05:00.4'))).toEqual(
    ['04:30', '05:00.5', '05:00.4'],
  );
});

test('a full buffer lets whole lines go, and counts them', () => {
  const buffer = new LogBuffer({ rows: 3, characters: 9, rowCharacters: 4 });
  for (const text of ['aaaaaa', '', 'b']) buffer.add(line(text));
  buffer.trim();
  expect([texts(buffer), buffer.skippedLines, buffer.skippedRows]).toEqual([['', 'b'], 1, 2]);
  buffer.add(line('ccc😀cccc'));
  buffer.trim();
  expect([texts(buffer), buffer.skippedLines]).toEqual([['ccc😀', 'cccc'], 3]);
  expect(buffer.skippedRows).toBe(4);
  expect(buffer.text()).toBe('2026-01-31T10:00:00Z web-0/app ccc😀cccc\n');
});

test('a restart and a new pod of the same name are marked', () => {
  const buffer = new LogBuffer();
  for (const one of [line('a'), line('b', { run: 1 }), line('c', { uid: '2' })]) buffer.add(one);
  expect(texts(buffer).join('|')).toBe(
    'a|web-0/app has restarted.|b|web-0 is a new pod from here on.|c',
  );
});

test('escapes and markup stay text, and matches are marked', () => {
  expect(piecesOf('\u001b[31m<b>Red</b>\t\u202e', /red/gi)).toEqual([
    { text: '\\u001b', kind: 'control' },
    { text: '[31m<b>', kind: 'plain' },
    { text: 'Red', kind: 'match' },
    { text: '</b>\t', kind: 'plain' },
    { text: '\\u202e', kind: 'control' },
  ]);
});

test('a message shows its escapes and keeps its lines', () => {
  expect(visible('\u001b[31mfailed\r\nagain')).toBe('\\u001b[31mfailed\nagain');
});

test('a reader resumes after a cut, and stops at a refusal', async () => {
  const replies: (Item[] | Error)[] = [
    [at('00:01'), at('00:02'), { type: 'caughtUp' }],
    new Error('no leader'),
    [at('00:01'), at('00:02'), { type: 'warning', message: 'b is away' }, at('00:03')],
    new Error('forbidden'),
  ];
  const paths: string[] = [];
  const server = {
    open(path: string) {
      const reply = replies[paths.push(path) - 1] ?? [];
      if (reply instanceof Error) return Promise.reject(reply);
      return Promise.resolve(new Response(reply.map((one) => `${JSON.stringify(one)}\n`).join('')));
    },
    isPassing: (error: unknown) => error === replies[1],
    pause: () => Promise.resolve(),
  };
  const buffer = new LogBuffer();
  let last: Reading | undefined;
  const { signal } = new AbortController();
  const done = read(server, { ...SEARCH, tail: 2 }, buffer, signal, (reading) => (last = reading));
  await done;
  expect(last).toEqual({ phase: 'failed', hasEarlier: true, error: replies[3] });
  expect(texts(buffer)).toEqual(['00:01', '00:02', 'Lines may be missing: b is away', '00:03']);
  expect(paths[2]).toMatch(/\?follow=true&since=2026-01-31T10%3A00%3A01.000000000Z$/);
});
