import { createSubscriber } from 'svelte/reactivity';

/** A reactive clock, which gives the seconds since 1970 at its last tick. */
function clock(periodMs: number): () => number {
  let tickedMs: number | undefined;
  const follow = createSubscriber((update) => {
    tickedMs = Date.now();
    const timer = setInterval(() => {
      tickedMs = Date.now();
      update();
    }, periodMs);
    return () => {
      clearInterval(timer);
      tickedMs = undefined;
    };
  });
  return () => {
    follow();
    return (tickedMs ?? Date.now()) / 1000;
  };
}

export const now = clock(1000);
/** For a table, where each tick changes all rows. The member renews the ages in printer columns as often. */
export const roughlyNow = clock(5000);
