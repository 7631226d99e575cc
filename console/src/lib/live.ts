// Live lists: one WebSocket for all of a tab's subscriptions. It closes soon after no list has a reader.
//
//   const live = new Live(browser());                               // once for the tab
//   const pods = live.list({ kinds: ['v1/pods'] }, { limit: 60 });  // a Svelte store: $pods.rows
//   pods.show({ text: 'web', offset: 120, limit: 60 });

import { api, asFailure, openSocket } from './api';
import { LOADING, applied, interrupted, isPassing, type List } from './live/list';
import type { Command, Message, Source, View } from './live/protocol';

export type { List } from './live/list';
export * from './live/protocol';
export * as sources from './live/sources';

const PATH = '/fairlead/v1/live';
const PROTOCOL = 'v1.live.fairlead.io';
const RETRY_MS_MIN = 250;
const RETRY_MS_MAX = 4000;
/** The server sends a message at least every 5 s. */
const SILENCE_MS_MAX = 12_000;
/** The socket outlasts its last list by this time, so that the next page needs no handshake. */
const IDLE_MS = 5000;

export type Connection = 'idle' | 'connecting' | 'open' | 'reconnecting' | 'signed-out';

/** Svelte's contract of a store. */
export interface Store<T> {
  subscribe(reader: (value: T) => void): () => void;
}

export interface LiveList<T = unknown> extends Store<List<T>> {
  /** Replaces the view. */
  show(view: View): void;
}

/** The browser's side of a connection. */
export interface Transport {
  open(on: { open(): void; message(message: Message): void; close(): void }): Socket;
  /** A browser hides the status of a refused handshake, so this asks by a plain request. */
  isSignedOut(): Promise<boolean>;
}

export interface Socket {
  send(command: Command): void;
  close(): void;
}

interface Subscription {
  source: Source;
  view: View;
  list: Cell<List>;
}

type Timer = ReturnType<typeof setTimeout> | undefined;

class Cell<T> implements Store<T> {
  value: T;
  readonly readers = new Set<{ read: (value: T) => void }>();

  constructor(value: T) {
    this.value = value;
  }

  set(value: T): void {
    if (value === this.value) return;
    this.value = value;
    for (const reader of [...this.readers]) reader.read(value);
  }

  subscribe(read: (value: T) => void): () => void {
    const reader = { read };
    this.readers.add(reader);
    read(this.value);
    return () => void this.readers.delete(reader);
  }
}

export class Live {
  readonly #transport: Transport;
  readonly #connection = new Cell<Connection>('idle');
  readonly #subscriptions = new Map<number, Subscription>();
  #socket: Socket | undefined;
  #lastId = 0;
  #retryMs = RETRY_MS_MIN;
  /** Ends a silent socket, or opens the next one. */
  #timer: Timer;
  #idleTimer: Timer;

  constructor(transport: Transport) {
    this.#transport = transport;
  }

  get connection(): Store<Connection> {
    return this.#connection;
  }

  /** The server follows the list from its first reader until its last one leaves. */
  list<T = unknown>(source: Source, view: View = {}): LiveList<T> {
    const subscription: Subscription = { source, view, list: new Cell<List>(LOADING) };
    const { list } = subscription;
    let id = 0;
    return {
      subscribe: (reader) => {
        if (list.readers.size === 0) id = this.#add(subscription);
        const leave = list.subscribe(reader as (value: List) => void);
        return () => {
          leave();
          if (list.readers.size === 0) this.#remove(id);
        };
      },
      show: (view) => {
        subscription.view = view;
        if (!this.#subscriptions.has(id)) return;
        // An error has ended the server's side, and the view may have been its cause.
        if (list.value.failure) this.#subscribe(id);
        else this.#send({ type: 'view', id, view });
      },
    };
  }

  /** Opens the socket before the first list, so that the handshake and the loading of a page overlap. */
  prepare(): void {
    if (this.#connection.value !== 'idle') return;
    this.#connect('connecting');
    this.#closeIfIdle();
  }

  /** Connects anew. Call it after a sign-in. */
  reconnect(): void {
    this.#drop('idle');
    if (this.#subscriptions.size > 0) this.#connect('connecting');
  }

  #add(subscription: Subscription): number {
    const id = ++this.#lastId;
    this.#subscriptions.set(id, subscription);
    clearTimeout(this.#idleTimer);
    if (this.#connection.value === 'idle') this.#connect('connecting');
    else this.#subscribe(id);
    return id;
  }

  #remove(id: number): void {
    const subscription = this.#subscriptions.get(id);
    if (!subscription) return;
    this.#subscriptions.delete(id);
    subscription.list.set(interrupted(subscription.list.value));
    this.#send({ type: 'close', id });
    this.#closeIfIdle();
  }

  #closeIfIdle(): void {
    if (this.#subscriptions.size > 0) return;
    this.#idleTimer = setTimeout(() => {
      this.#drop('idle');
    }, IDLE_MS);
  }

  #subscribe(id: number): void {
    const subscription = this.#subscriptions.get(id);
    if (!subscription) return;
    this.#send({ type: 'subscribe', id, source: subscription.source, view: subscription.view });
  }

  #send(command: Command): void {
    if (this.#connection.value === 'open') this.#socket?.send(command);
  }

  #connect(state: Connection): void {
    const socket: Socket = this.#transport.open({
      open: () => {
        if (this.#socket !== socket) return;
        // A reader of the connection may add a list, which then subscribes by itself.
        const waiting = [...this.#subscriptions.keys()];
        this.#connection.set('open');
        for (const id of waiting) this.#subscribe(id);
      },
      message: (message) => {
        if (this.#socket === socket) this.#receive(message);
      },
      close: () => {
        if (this.#socket === socket) this.#retry();
      },
    });
    this.#socket = socket;
    this.#expectMessage();
    this.#connection.set(state);
  }

  #expectMessage(): void {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => {
      this.#retry();
    }, SILENCE_MS_MAX);
  }

  #receive(message: Message): void {
    this.#expectMessage();
    if (message.type === 'error' && message.code === 401) {
      this.#drop('signed-out');
      return;
    }
    if (message.type === 'alive' || message.id === null) return;
    if (message.type === 'rows') this.#retryMs = RETRY_MS_MIN;
    const { id } = message;
    const list = this.#subscriptions.get(id)?.list;
    list?.set(applied(list.value, message));
    if (message.type === 'error' && isPassing(message)) {
      const socket = this.#socket;
      setTimeout(() => {
        if (this.#socket === socket && list?.value.failure) this.#subscribe(id);
      }, this.#nextPauseMs());
    }
  }

  #retry(): void {
    const wasRefused = this.#connection.value !== 'open';
    this.#drop('reconnecting');
    this.#timer = setTimeout(() => {
      this.#connect('reconnecting');
    }, this.#nextPauseMs());
    if (!wasRefused) return;
    void this.#transport.isSignedOut().then((isSignedOut) => {
      if (isSignedOut && this.#connection.value === 'reconnecting') this.#drop('signed-out');
    });
  }

  /** Random, so that a member's tabs do not all return at once. */
  #nextPauseMs(): number {
    const pauseMs = this.#retryMs * (0.5 + Math.random() / 2);
    this.#retryMs = Math.min(this.#retryMs * 2, RETRY_MS_MAX);
    return pauseMs;
  }

  #drop(state: Connection): void {
    const socket = this.#socket;
    this.#socket = undefined;
    clearTimeout(this.#timer);
    socket?.close();
    this.#connection.set(state);
    for (const { list } of [...this.#subscriptions.values()]) {
      // The next user must not see this one's rows.
      list.set(state === 'signed-out' ? LOADING : interrupted(list.value));
    }
  }
}

export function browser(): Transport {
  return {
    open(on) {
      const socket = openSocket(PATH, [PROTOCOL]);
      const decoder = new TextDecoder();
      socket.onopen = () => {
        on.open();
      };
      socket.onmessage = (event: MessageEvent<ArrayBuffer>) => {
        on.message(JSON.parse(decoder.decode(event.data)) as Message);
      };
      socket.onclose = () => {
        on.close();
      };
      return {
        send: (command) => {
          socket.send(JSON.stringify(command));
        },
        close: () => {
          socket.close();
        },
      };
    },
    isSignedOut() {
      return api.get('/console/api/session').then(
        () => false,
        (error: unknown) => asFailure(error).code === 401,
      );
    },
  };
}
