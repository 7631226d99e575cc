import { untrack } from 'svelte';

/**
 * As `$derived`, for a value with many readers that seldom changes while its inputs often do. Svelte would visit each
 * reader of a `$derived` at each change of an input. Call it while a component starts.
 */
export function steady<T>(read: () => T): { readonly current: T } {
  let current = $state.raw(untrack(read));
  $effect.pre(() => void (current = read()));
  return {
    get current() {
      return current;
    },
  };
}
