import { expect, test } from 'vitest';
import { amountOf, containersOf, previousRuns, runningIn, stateOf, type Pod } from './pod';
import { requestsFor, summed, type Series } from './usage';

const CRASH = {
  exitCode: 1,
  startedAt: '2026-01-31T10:00:00Z',
  finishedAt: '2026-01-31T10:00:00Z',
};
const POD: Pod = {
  apiVersion: 'v1',
  kind: 'Pod',
  metadata: { name: 'web', annotations: { 'kubectl.kubernetes.io/default-container': 'app' } },
  spec: {
    initContainers: [{ name: 'setup' }],
    containers: [
      { name: 'proxy', resources: { requests: { cpu: '250m' }, limits: { cpu: '1' } } },
      { name: 'app', resources: { requests: { cpu: '1' } } },
    ],
  },
  status: {
    initContainerStatuses: [{ name: 'setup', state: { terminated: { exitCode: 0 } } }],
    containerStatuses: [
      { name: 'app', state: { running: {} }, lastState: { terminated: CRASH } },
      { name: 'proxy', ready: true, state: { running: {} } },
    ],
  },
};

function series(start: number, values: (number | null)[], metric = 'cpuCores'): Series {
  return {
    metric,
    hour: { start, stepSeconds: 15, values },
    day: { start: 0, stepSeconds: 300, mean: [7] },
  };
}

test('containers find their states by name', () => {
  expect(containersOf(POD).map((one) => stateOf(one).state)).toEqual(['ok', 'progressing', 'done']);
  expect(runningIn(POD)).toEqual(['app', 'proxy']);
});

test('a previous run includes the second of its end', () => {
  expect(previousRuns(POD)).toEqual([
    { container: 'app', since: CRASH.startedAt, until: '2026-01-31T10:00:01.000Z' },
  ]);
});

test('a pod has a limit only if all its containers have one', () => {
  expect(amountOf(POD.spec, 'requests', 'cpu')).toBe(1.25);
  expect(amountOf(POD.spec, 'limits', 'cpu')).toBeUndefined();
});

test('each node is asked once', () => {
  const pods = [
    { name: 'p', node: 'b' },
    { name: 'q', node: 'a' },
    { name: 'r', node: 'b' },
    { name: 's' },
  ];
  expect(requestsFor(pods)).toEqual([{ node: 'a', pod: 'q' }, { node: 'b' }]);
});

test('a sum keeps gaps, and leaves out a partial last step', () => {
  const all = [series(0, [null, 1, null, 1, 1]), series(45, [2]), series(0, [9], 'memoryBytes')];
  expect(summed(all, 'cpuCores', 'hour')).toEqual({ times: [15, 30, 45], values: [1, null, 3] });
  expect(summed(all, 'cpuCores', 'day')).toEqual({ times: [0], values: [14] });
  expect(summed([], 'cpuCores', 'day')).toEqual({ times: [], values: [] });
});
