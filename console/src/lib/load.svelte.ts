// Data for components. Call these while a component starts; they end with it.

import { untrack } from 'svelte';
import { asFailure, type ApiError } from './api';
import type { List, Row, Source, View } from './live';
import { LOADING, isPassing } from './live/list';
import { one } from './live/sources';
import { live } from './session.svelte';

const RETRY_MS = 3000;

export interface Loaded<T> {
  /** The last response. It stays while a repetition fails. */
  readonly value: T | undefined;
  readonly failure: ApiError | undefined;
  reload(): void;
}

/**
 * Runs `read`, again when state that it reads before its first `await` changes, and every `everyMs` while the tab
 * is visible. `read` returns undefined to ask nothing. A passing failure is retried.
 */
export function load<T>(
  read: (signal: AbortSignal) => Promise<T> | undefined,
  everyMs?: number | (() => number),
): Loaded<T> {
  let value = $state.raw<T>();
  let failure = $state.raw<ApiError>();
  let reload = () => {};

  $effect(() => {
    let stop = new AbortController();
    let timer: ReturnType<typeof setTimeout> | undefined;
    const later = (pauseMs: number) => {
      timer = setTimeout(() => (document.hidden ? later(1000) : void run()), pauseMs);
    };
    const repeat = () => everyMs && later(typeof everyMs === 'number' ? everyMs : everyMs());
    const cancel = () => {
      stop.abort();
      clearTimeout(timer);
    };
    const run = async () => {
      cancel();
      const { signal } = (stop = new AbortController());
      try {
        const response = await read(signal);
        if (signal.aborted) return;
        [value, failure] = [response, undefined];
        repeat();
      } catch (error) {
        if (signal.aborted) return;
        const failed = asFailure(error);
        failure = failed;
        if (isPassing(failed)) later(RETRY_MS);
        else repeat();
      }
    };
    [value, failure] = [undefined, undefined];
    reload = () => void run();
    void run();
    return cancel;
  });

  return {
    get value() {
      return value;
    },
    get failure() {
      return failure;
    },
    reload: () => untrack(reload),
  };
}

/** Follows a live list. It subscribes anew only if the source's content changes; without a source it stays loading. */
export function watch<T = unknown>(
  source: () => Source | undefined,
  view: () => View = () => ({}),
): { readonly list: List<T> } {
  let list = $state.raw<List<T>>(LOADING);
  const sourceText = $derived(JSON.stringify(source() ?? null));
  const viewText = $derived(JSON.stringify(view()));

  $effect(() => {
    const wanted = JSON.parse(sourceText) as Source | null;
    list = LOADING;
    if (!wanted) return;
    let shown = untrack(() => viewText);
    const followed = live.list<T>(wanted, JSON.parse(shown) as View);
    $effect(() => {
      if (viewText !== shown) followed.show(JSON.parse((shown = viewText)) as View);
    });
    return untrack(() => followed.subscribe((next) => (list = next)));
  });

  return {
    get list() {
      return list;
    },
  };
}

/** Follows one object. `row.object` is the whole of it. */
export function watchOne<T>(target: () => { resource: string; namespace?: string; name: string }): {
  readonly list: List<T>;
  readonly row: Row<T> | undefined;
} {
  const watched = watch<T>(() => one(target().resource, target().namespace, target().name));
  const row = $derived(watched.list.rows[0]);
  return {
    get list() {
      return watched.list;
    },
    get row() {
      return row;
    },
  };
}
