import { createSubscriber } from 'svelte/reactivity';

const follow = createSubscriber((update) => {
  const timer = setInterval(update, 1000);
  return () => clearInterval(timer);
});

/** Seconds since 1970. It is reactive. */
export function now(): number {
  follow();
  return Date.now() / 1000;
}
