import { expect, test } from 'vitest';
import { LogBuffer, indexOf } from './buffer';
import { indented, summaryOf } from './json';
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

const drawn = (...given: Parameters<typeof piecesOf>) =>
  piecesOf(...given).map(({ text, kind, look }) =>
    [text, kind === 'plain' ? '' : kind, look].filter(Boolean).join('|'),
  );

test('markup and other escapes stay text, and a match may span colours', () => {
  expect(drawn('<b>\u001b[31mR\u001b[0med</b>\t\u001b]0;x\u202e', /red/gi)).toEqual([
    '<b>',
    'R|match|red',
    'ed|match',
    '</b>\t',
    '\\u001b|control',
    ']0;x',
    '\\u202e|control',
  ]);
});

test.each([
  ['1;92', 'a|green bold'],
  ['31m\u001b[39;2', 'a|grey'],
  ['31m\u001b[', 'a'],
  ['38;5;208;4', 'a|yellow underline'],
  ['38;5;240', 'a|grey'],
  ['38;2;20;40;250', 'a|blue'],
  ['30;41', 'a|red tinted'],
  ['37;47', 'a'],
  ['8', '\\u001b|control [8ma'],
  ['38;5', '\\u001b|control [38;5ma'],
])('the sequence %j draws %j', (codes, expected) => {
  expect(drawn(`\u001b[${codes}ma`).join(' ')).toBe(expected);
});

test('a long line keeps its colour in its further rows', () => {
  const buffer = new LogBuffer({ rows: 9, characters: 99, rowCharacters: 4 });
  for (const text of ['ab\u001b[31mcd', 'e']) buffer.add(line(text));
  const rows = buffer.entries.map(({ text, look }) => drawn(text, undefined, look).join());
  expect(rows).toEqual(['ab', 'cd|red', 'e']);
});

test.each([
  ['E0131 10:00:00.000000 1 main.go:7] failed', 'error'],
  ['time=10:00 level=warn msg="ERROR is a word here"', 'warning'],
  ['2026/01/31 10:00:00 [notice] 1#1: start', 'info'],
  ['10:00:00.123 [main] DEBUG com.shop.Cart - ERROR count is 0', 'debug'],
  ['2026-01-31 10:00:00 UTC [7] FATAL:  role "x" does not exist', 'error'],
  ['WARNING:root:slow', 'warning'],
  ['\u001b[2m10:00\u001b[0m \u001b[32m INFO\u001b[0m shop: ready', 'info'],
  ['fail: Shop.Cart[0]', 'error'],
  ['2026-01-31T10:00:00Z\terror\tsetup\tno leader', 'error'],
  ['{"severity":"WARNING","message":"error"}', 'warning'],
  ['{"level":50,"msg":"x"}', 'error'],
  ['{"msg":"ERROR"}', undefined],
  ['10.0.0.1 - - "GET /ERROR?mode=INFO HTTP/1.1" 200', undefined],
  ['no error was found', undefined],
])('%j has the level %s', (text, expected) => {
  const buffer = new LogBuffer();
  buffer.add(line(text));
  expect(buffer.entries[0]?.level).toBe(expected);
});

test("a level's filter keeps a stack trace with its line, and counts follow the buffer", () => {
  const buffer = new LogBuffer({ rows: 6, characters: 999, rowCharacters: 99 });
  for (const text of ['WARN old', 'ERROR failed', 'java.io.IOException: x']) buffer.add(line(text));
  buffer.add(line('INFO other pod', { pod: 'web-1' }));
  for (const text of ['\tat Cart.add', 'plain', ' WARN slow']) buffer.add(line(text));
  buffer.trim();
  const rows = buffer.rows('warning', true);
  expect(rows.map(({ text }) => text)).toEqual([
    'ERROR failed',
    'java.io.IOException: x',
    '\tat Cart.add',
    ' WARN slow',
  ]);
  expect(buffer.counts).toEqual({ debug: 0, info: 1, warning: 1, error: 3, json: 0 });
  expect([0, 3, 4, 7].map((id) => indexOf(rows, id))).toEqual([0, 2, 2, 4]);
});

test('a JSON line is one row, and keeps its long numbers', () => {
  const json = String.raw`{"ts":1,"level":"info","id":9007199254740993,"msg":"a \"b\"","by":"ann","at":{"x":[1,{}],"y":"c:\\n, d\ne"}}`;
  const buffer = new LogBuffer({ rows: 99, characters: 999, rowCharacters: 60 });
  for (const text of [json, '{not json}']) buffer.add(line(text));
  expect(buffer.rows(undefined, true).map((row) => row.json)).toEqual([json, undefined]);
  expect(buffer.rows(undefined, false)).toHaveLength(3);
  expect(summaryOf(json, true)).toEqual({
    message: 'a "b"',
    fields: [
      ['id', '9007199254740993'],
      ['by', 'ann'],
      ['at', String.raw`{"x":[1,{}],"y":"c:\\n, d\ne"}`],
    ],
  });
  expect(indented(json).split('\n').slice(3)).toEqual([
    '  "id": 9007199254740993,',
    String.raw`  "msg": "a \"b\"",`,
    '  "by": "ann",',
    '  "at": {',
    '    "x": [',
    '      1,',
    '      {}',
    '    ],',
    String.raw`    "y": "c:\\n, d`,
    '      e"',
    '  }',
    '}',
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
