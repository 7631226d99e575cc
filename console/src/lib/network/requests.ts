// The response of /fairlead/v1/namespaces/NAMESPACE/requests, as curves.

export interface History {
  now: number;
  stepSeconds: number;
  boundsUs: number[];
  /** Only those with a request, each with its start. */
  steps: [number, { statuses: number[]; durations: number[] }][];
  silentNodes: number;
}

export interface Curves {
  times: number[];
  perSecond: number[];
  /** Percentages of the requests, and times in seconds. They are null in a step without a request. */
  serverErrors: (number | null)[];
  clientErrors: (number | null)[];
  median: (number | null)[];
  slow: (number | null)[];
}

/** A chart of a young application shows at least this many steps. */
const STEPS_MIN = 10;
/** The nodes count every 2 s, so the rate of a step that has just begun means little. */
const BEGUN_SECONDS_MIN = 15;

const sum = (counts: readonly number[]) => counts.reduce((total, count) => total + count, 0);

export function curvesOf({ now, stepSeconds, boundsUs, steps }: History): Curves {
  const current = now - (now % stepSeconds);
  const last = now - current >= BEGUN_SECONDS_MIN ? current : current - stepSeconds;
  const first = Math.min(steps[0]?.[0] ?? last, last - (STEPS_MIN - 1) * stepSeconds);
  const times = Array.from(
    { length: (last - first) / stepSeconds + 1 },
    (_, index) => first + index * stepSeconds,
  );
  const byStart = new Map(steps);
  const counts = times.map((time) => byStart.get(time));
  const percent = (index: number) =>
    counts.map((one) => (one ? (100 * (one.statuses[index] ?? 0)) / sum(one.statuses) : null));
  const below = (share: number) =>
    counts.map((one) => quantile(one?.durations ?? [], boundsUs, share));
  return {
    times,
    perSecond: times.map(
      (time, index) => sum(counts[index]?.statuses ?? []) / Math.min(stepSeconds, now - time),
    ),
    serverErrors: percent(4),
    clientErrors: percent(3),
    median: below(0.5),
    slow: below(0.95),
  };
}

/** In seconds. It takes a bucket's times as evenly spread, and those beyond the last bound as that bound. */
export function quantile(
  counts: readonly number[],
  boundsUs: readonly number[],
  share: number,
): number | null {
  let rank = share * sum(counts);
  for (const [index, count] of counts.entries()) {
    if (count > 0 && rank <= count) {
      const lower = boundsUs[index - 1] ?? 0;
      return (lower + (((boundsUs[index] ?? lower) - lower) * rank) / count) / 1e6;
    }
    rank -= count;
  }
  return null;
}

/** The number of all requests, and of those that got 5xx. */
export function totalsOf({ steps }: History): { requests: number; failures: number } {
  return {
    requests: sum(steps.map(([, { statuses }]) => sum(statuses))),
    failures: sum(steps.map(([, { statuses }]) => statuses[4] ?? 0)),
  };
}

/** `0.4 ms`, `120 ms`, `1.5 s`. */
export function latency(seconds: number): string {
  const rounded = (value: number) => Number(value.toPrecision(3));
  return seconds < 1 ? `${rounded(seconds * 1000)} ms` : `${rounded(seconds)} s`;
}
