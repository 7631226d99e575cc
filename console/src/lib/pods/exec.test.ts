import { expect, test } from 'vitest';
import { collect, commandFor, fileName } from './download';
import { Session, pathOf } from './exec';

const SUCCESS = '\x03{"status":"Success"}';
const EXIT_1 = '\x03{"details":{"causes":[{"reason":"ExitCode","message":"1"}]}}';

function fakeSocket() {
  const sent: string[] = [];
  const send = (bytes: Uint8Array) => sent.push(new TextDecoder().decode(bytes));
  const socket = { readyState: 1, OPEN: 1, send, close: () => undefined } as unknown as WebSocket;
  return { socket, sent };
}

/** Without messages, the server refuses the handshake. */
function download(messages?: string[]): Promise<Blob> {
  const { socket } = fakeSocket();
  const result = collect(socket, new AbortController().signal, () => undefined, 4);
  if (messages) socket.onopen?.({} as Event);
  for (const message of messages ?? []) {
    socket.onmessage?.({ data: new TextEncoder().encode(message).buffer } as MessageEvent);
  }
  socket.onclose?.({} as CloseEvent);
  return result;
}

test('a path stays one argument, and never becomes a flag', () => {
  const command = commandFor('-a b&c');
  expect(pathOf({ namespace: 'shop', pod: 'web', container: 'app', command, tty: false })).toBe(
    '/api/v1/namespaces/shop/pods/web/exec?container=app&command=cat&command=.%2F-a+b%26c&stdout=true&stderr=true',
  );
  expect(fileName('/var/log/app.log')).toBe('app.log');
});

test('input and sizes go to their channels', () => {
  const { socket, sent } = fakeSocket();
  const session = new Session(socket, { stdout: () => undefined, end: () => undefined });
  session.write('é\r');
  session.resize(80, 24);
  expect(sent).toEqual(['\x00é\r', '\x04{"Width":80,"Height":24}']);
});

test('a download joins the output, and skips heartbeats', async () => {
  const file = await download(['\x01', '\x01ab', '', '\x01cd', SUCCESS]);
  expect(await file.text()).toBe('abcd');
});

test.each([
  [['\x02cat: no such file\n', EXIT_1], 'cat: no such file'],
  [[EXIT_1], 'status 1'],
  [['\x03{"status":"Failure","message":"no cat"}'], 'could not run: no cat'],
  [['\x01ab'], 'was lost'],
  [['\x01abcde', SUCCESS], 'Use kubectl cp'],
  [undefined, 'refused'],
])('an incomplete download fails: %j', async (messages, expected) => {
  await expect(download(messages)).rejects.toThrow(expected);
});
