// A command in a container, over the WebSocket protocol of `kubectl exec`. A message's first byte names its channel.

import { openSocket, withQuery } from '../api';
import { apiPath } from '../resource';

const PROTOCOL = 'v5.channel.k8s.io';
/** Prefers bash, for its line editing. */
export const SHELL = ['sh', '-c', 'command -v bash >/dev/null && exec bash; exec sh'];

const [STDIN, STDOUT, STDERR, STATUS, RESIZE] = [0, 1, 2, 3, 4];

export interface Exec {
  namespace: string;
  pod: string;
  container: string;
  command: readonly string[];
  /** Gives the command a terminal, and input. */
  tty: boolean;
}

export type Ending =
  | { type: 'exited'; code: number }
  | { type: 'failed'; message: string }
  /** The server has refused the handshake. A browser does not tell why. */
  | { type: 'refused' }
  | { type: 'lost' };

export interface Listener {
  open?(): void;
  stdout(bytes: Uint8Array<ArrayBuffer>): void;
  stderr?(bytes: Uint8Array<ArrayBuffer>): void;
  end(ending: Ending): void;
}

interface Status {
  status?: string;
  message?: string;
  details?: { causes?: { reason?: string; message?: string }[] };
}

export function pathOf({ namespace, pod, container, command, tty }: Exec): string {
  const streams = tty ? { stdin: true, stdout: true, tty } : { stdout: true, stderr: true };
  return withQuery(apiPath('v1/pods/exec', namespace, pod), { container, command, ...streams });
}

export function socketFor(exec: Exec): WebSocket {
  return openSocket(pathOf(exec), [PROTOCOL]);
}

/** The server's heartbeat keeps an idle session alive, also in a tab whose timers the browser has slowed. */
export class Session {
  readonly #socket: WebSocket;

  constructor(socket: WebSocket, listener: Listener) {
    this.#socket = socket;
    let ending: Ending = { type: 'refused' };
    socket.onopen = () => {
      ending = { type: 'lost' };
      listener.open?.();
    };
    socket.onmessage = ({ data }: MessageEvent<ArrayBuffer>) => {
      if (data.byteLength < 2) return;
      const [channel, bytes] = [new Uint8Array(data)[0], new Uint8Array(data, 1)];
      if (channel === STDOUT) listener.stdout(bytes);
      else if (channel === STDERR) listener.stderr?.(bytes);
      else if (channel === STATUS) ending = endingOf(new TextDecoder().decode(bytes));
    };
    socket.onclose = () => {
      listener.end(ending);
    };
  }

  write(input: string | Uint8Array): void {
    this.#send(STDIN, input);
  }

  resize(columns: number, rows: number): void {
    this.#send(RESIZE, JSON.stringify({ Width: columns, Height: rows }));
  }

  /** Hangs up. The listener hears no more. */
  close(): void {
    this.#socket.onopen = this.#socket.onmessage = this.#socket.onclose = null;
    this.#socket.close();
  }

  #send(channel: number, content: string | Uint8Array): void {
    if (this.#socket.readyState !== this.#socket.OPEN) return;
    const bytes = typeof content === 'string' ? new TextEncoder().encode(content) : content;
    const message = new Uint8Array(1 + bytes.length);
    message[0] = channel;
    message.set(bytes, 1);
    this.#socket.send(message);
  }
}

/** A sentence for the user. */
export function explained(ending: Ending): string {
  switch (ending.type) {
    case 'exited':
      return `The command has exited with status ${ending.code}.`;
    case 'failed':
      return `The command could not run: ${ending.message}`;
    case 'refused':
      return 'The server has refused the connection. Check that the container runs and that its node is ready.';
    case 'lost':
      return 'The connection was lost, perhaps by a change of leader or a restart of the node’s agent.';
  }
}

function endingOf(text: string): Ending {
  const status = JSON.parse(text) as Status;
  if (status.status === 'Success') return { type: 'exited', code: 0 };
  const exit = status.details?.causes?.find((cause) => cause.reason === 'ExitCode');
  if (exit) return { type: 'exited', code: Number(exit.message) };
  return { type: 'failed', message: status.message ?? text };
}
