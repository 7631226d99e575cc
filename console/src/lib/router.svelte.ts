// The address as reactive state. Paths here leave out the prefix /console.

import { withQuery, type Query } from './api';
import { namespaceIn, objectPath, type Target } from './routes';

const BASE = '/console';

class Router {
  #pathname = $state(location.pathname);
  #search = $state(location.search);
  readonly path = $derived(this.#pathname.slice(BASE.length) || '/');
  /** The query's parameters. Every reader runs again when any of them changes, so read one through `$derived`. */
  readonly query: Partial<Record<string, string>> = $derived(
    Object.fromEntries(new URLSearchParams(this.#search)),
  );

  /** Set by an editor while it has edits that are not applied. */
  hasEdits = false;

  /** Goes to the result of `href`. */
  go(address: string, { replace = false } = {}): void {
    if (!this.#mayLeaveFor(address)) return;
    if (replace) history.replaceState(null, '', address);
    else history.pushState(null, '', address);
    this.#read();
  }

  /** The current address with other parameters. An empty value removes its parameter. */
  with(changes: Query): string {
    return withQuery(this.#pathname, { ...this.query, ...changes });
  }

  /** Changes parameters, without an entry in the history. */
  set(changes: Query): void {
    this.go(this.with(changes), { replace: true });
  }

  /** Follows the browser's Back or Forward. */
  traverse(): void {
    if (this.#mayLeaveFor(location.href)) this.#read();
    else history.pushState(null, '', this.#pathname + this.#search);
  }

  #mayLeaveFor(address: string): boolean {
    if (!this.hasEdits) return true;
    const { pathname, searchParams } = new URL(address, location.href);
    const stays =
      pathname === this.#pathname && (searchParams.get('tab') ?? '') === (this.query.tab ?? '');
    return stays || confirm('Your edits are not applied. Discard them?');
  }

  #read(): void {
    this.#pathname = location.pathname;
    this.#search = location.search;
  }

  /** Follows a plain click on a link within the console. */
  follow(event: MouseEvent): void {
    if (event.defaultPrevented || event.button !== 0) return;
    if (event.metaKey || event.ctrlKey || event.shiftKey || event.altKey) return;
    const link =
      event.target instanceof Element ? event.target.closest('a:not([target], [download])') : null;
    const address = link?.getAttribute('href');
    if (!address?.startsWith(`${BASE}/`)) return;
    event.preventDefault();
    this.go(address, { replace: address === this.#pathname + this.#search });
  }
}

export const router = new Router();

/** Asks before the user leaves the calling component while `hasEdits` holds. */
export function guardEdits(hasEdits: () => boolean): void {
  $effect(() => {
    router.hasEdits = hasEdits();
    return () => (router.hasEdits = false);
  });
}

class Scope {
  /** The chosen namespace, or '' for all. */
  readonly namespace = $derived(namespaceIn(router.query.ns));
  /** The same for a live list's source. */
  readonly namespaces = $derived(this.namespace ? [this.namespace] : []);
}

export const scope = new Scope();

/** The address of a page. It keeps the chosen namespace. */
export function href(path: string, query: Query = {}): string {
  return withQuery(BASE + path, { ns: scope.namespace, ...query });
}

/** The address of an object's page. A live list's row is a `Target`. */
export function hrefOf(target: Target, query: Query = {}): string {
  return href(objectPath(target), query);
}
