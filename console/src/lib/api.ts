// Requests to the API, with the session's key.

export const KEY_ITEM = 'fairlead.key';
/** This annotation repeats the whole object, also a Secret's values. */
export const LAST_APPLIED = 'kubectl.kubernetes.io/last-applied-configuration';
const PLAIN_PAIR = /^\w+=[\w.-]+$/;

export interface Metadata {
  name: string;
  namespace?: string;
  uid?: string;
  resourceVersion?: string;
  generation?: number;
  creationTimestamp?: string;
  deletionTimestamp?: string;
  labels?: Record<string, string>;
  annotations?: Record<string, string>;
  ownerReferences?: {
    apiVersion: string;
    kind: string;
    name: string;
    uid: string;
    controller?: boolean;
  }[];
}

export interface Condition {
  type: string;
  status: string;
  reason?: string;
  message?: string;
  lastTransitionTime?: string;
}

export interface ApiObject<Spec = unknown, Status = { conditions?: Condition[] }> {
  apiVersion: string;
  kind: string;
  metadata: Metadata;
  spec?: Spec;
  status?: Status;
}

export class ApiError extends Error {
  /** The HTTP status, or 0 without a response. */
  readonly code: number;

  constructor(code: number, message: string) {
    super(message);
    this.code = code;
  }
}

export type Query = Record<
  string,
  string | number | boolean | readonly string[] | null | undefined
>;

export interface Options {
  query?: Query;
  /** Sent as JSON. */
  body?: unknown;
  headers?: Record<string, string>;
  signal?: AbortSignal;
}

/** Dispatches `refused` when the API answers 401. */
export const responses = new EventTarget();

/** Null before a sign-in, and behind `kubectl proxy`. */
export function sessionKey(): string | null {
  return localStorage.getItem(KEY_ITEM);
}

export function keepSessionKey(key: string | null): void {
  if (key === null) localStorage.removeItem(KEY_ITEM);
  else localStorage.setItem(KEY_ITEM, key);
}

/** Leaves out empty values, and repeats the name for each value of an array. */
export function withQuery(path: string, query: Query = {}): string {
  for (const name in query) {
    const value = query[name] ?? '';
    if (typeof value === 'object') {
      for (const one of value) path = withQuery(path, { [name]: one });
    } else if (value !== '') {
      // Each link of a live table comes through here, and `URLSearchParams` leaves kilobytes of garbage.
      const pair = `${name}=${value}`;
      path += path.includes('?') ? '&' : '?';
      path += PLAIN_PAIR.test(pair) ? pair : new URLSearchParams([[name, `${value}`]]).toString();
    }
  }
  return path;
}

/** Throws an `ApiError` unless the request succeeds. The caller reads the body, as a stream or a blob. */
export async function request(
  method: string,
  path: string,
  options: Options = {},
): Promise<Response> {
  const key = sessionKey();
  const hasBody = options.body !== undefined;
  const response = await fetch(withQuery(path, options.query), {
    method,
    signal: options.signal,
    body: hasBody ? JSON.stringify(options.body) : undefined,
    headers: {
      ...(key !== null && { 'Fairlead-Console': key }),
      ...(hasBody && { 'Content-Type': 'application/json' }),
      ...options.headers,
    },
  }).catch((error: unknown) => {
    throw options.signal?.aborted ? error : new ApiError(0, 'The cluster does not answer.');
  });
  if (response.ok) return response;
  if (response.status === 401 && key === sessionKey())
    responses.dispatchEvent(new Event('refused'));
  const message = statusMessage(await response.text());
  throw new ApiError(response.status, message || `The API answered ${response.status}.`);
}

function statusMessage(body: string): string {
  try {
    return (JSON.parse(body) as { message?: string }).message ?? body;
  } catch {
    return body.slice(0, 500);
  }
}

async function json<T>(method: string, path: string, options?: Options): Promise<T> {
  return (await (await request(method, path, options)).json()) as T;
}

function writing(body: unknown, options: Options = {}): Options {
  return { ...options, body, query: { fieldManager: 'fairlead-console', ...options.query } };
}

const PATCH_TYPES = {
  merge: 'application/merge-patch+json',
  strategic: 'application/strategic-merge-patch+json',
  json: 'application/json-patch+json',
  apply: 'application/apply-patch+yaml',
};

export const api = {
  get: <T>(path: string, options?: Options) => json<T>('GET', path, options),
  post: <T>(path: string, body: unknown, options?: Options) =>
    json<T>('POST', path, { ...options, body }),
  put: <T>(path: string, body: unknown, options?: Options) =>
    json<T>('PUT', path, writing(body, options)),
  patch: <T>(
    path: string,
    body: unknown,
    type: keyof typeof PATCH_TYPES = 'merge',
    options?: Options,
  ) =>
    json<T>('PATCH', path, {
      ...writing(body, options),
      headers: { 'Content-Type': PATCH_TYPES[type] },
    }),
  delete: (path: string, options?: Options) => request('DELETE', path, options),
};

export function openSocket(path: string, protocols: readonly string[]): WebSocket {
  const key = sessionKey();
  const proof = key === null ? [] : [`key.console.fairlead.io.${key}`];
  const socket = new WebSocket(location.origin.replace(/^http/, 'ws') + path, [
    ...protocols,
    ...proof,
  ]);
  socket.binaryType = 'arraybuffer';
  return socket;
}

export function download(name: string, content: Blob): void {
  const link = document.createElement('a');
  // Without a type, Chromium guesses one and adds its extension to the name.
  link.href = URL.createObjectURL(new Blob([content], { type: 'application/octet-stream' }));
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}

export function asFailure(error: unknown): ApiError {
  if (error instanceof ApiError) return error;
  return new ApiError(400, error instanceof Error ? error.message : String(error));
}
