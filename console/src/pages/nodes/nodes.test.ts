import { expect, test } from 'vitest';
import { ApiError } from '../../lib/api';
import { drain, plan, type Cluster, type Progress } from './drain';
import { labelChanges, requested, type Pod } from './node';

function pod(name: string, kind?: string, more: Partial<Pod> = {}): Pod {
  return {
    metadata: {
      namespace: 'shop',
      name,
      uid: name,
      ownerReferences: kind ? [{ kind, controller: true }] : [],
    },
    spec: {},
    ...more,
  };
}

function fake(pods: Pod[], refusals: ApiError[] = []) {
  const calls: string[] = [];
  const reports: Progress[] = [];
  const stop = new AbortController();
  const cluster: Cluster = {
    pods: async () => pods,
    cordon: async () => calls.push('cordon'),
    evict: async (evicted) => {
      calls.push(evicted.metadata.name);
      const refusal = refusals.shift();
      if (refusal) throw refusal;
      pods = pods.filter((one) => one !== evicted);
    },
    pause: async () => {},
  };
  const run = (force = false) =>
    drain(
      cluster,
      { force, deleteEmptyDir: false },
      (progress) => reports.push(progress),
      stop.signal,
    );
  return { cluster, calls, reports, stop, run };
}

test('a plan keeps daemons, and names the pods at risk', () => {
  const cache = pod('cache', 'ReplicaSet', { spec: { volumes: [{ emptyDir: {} }] } });
  const [bare, ended] = [pod('bare'), pod('ended', undefined, { status: { phase: 'Failed' } })];
  const mirror = {
    metadata: { name: 'static', annotations: { 'kubernetes.io/config.mirror': '' } },
    spec: {},
  };
  expect(plan([pod('agent', 'DaemonSet'), mirror, cache, bare, ended])).toEqual({
    leaving: [cache, bare, ended],
    unmanaged: [bare],
    withData: [cache],
  });
});

test('a drain without consent changes nothing', async () => {
  const { calls, run } = fake([pod('web', 'ReplicaSet'), pod('bare')]);
  await expect(run()).rejects.toThrow('shop/bare');
  expect(calls).toEqual([]);
  await run(true);
  expect(calls).toEqual(['cordon', 'web', 'bare']);
});

test('a drain waits for a budget, and says so', async () => {
  const { calls, reports, run } = fake([pod('web', 'ReplicaSet')], [new ApiError(429, 'budget')]);
  await run();
  expect(calls).toEqual(['cordon', 'web', 'web']);
  expect(reports[0]).toEqual({ total: 1, left: [{ name: 'shop/web', waitsFor: 'budget' }] });
});

test('a drain ends at a refusal, or when it is cancelled', async () => {
  await expect(fake([pod('web', 'Job')], [new ApiError(403, 'no')]).run()).rejects.toThrow(
    'shop/web: no',
  );
  const { cluster, calls, stop, run } = fake([pod('web', 'Job')], [new ApiError(429, 'budget')]);
  cluster.pause = async () => stop.abort();
  await expect(run()).rejects.toThrow();
  expect(calls).toEqual(['cordon', 'web']);
});

test('requests count sidecars and the largest init container', () => {
  const cpu = (amount: string, restartPolicy?: string) => ({
    restartPolicy,
    resources: { requests: { cpu: amount } },
  });
  const of = (...initContainers: ReturnType<typeof cpu>[]) =>
    requested(pod('a', 'Job', { spec: { initContainers, containers: [cpu('2')] } }), 'cpu');
  expect([of(), of(cpu('1')), of(cpu('1', 'Always')), of(cpu('1', 'Always'), cpu('4'))]).toEqual([
    2, 2, 3, 5,
  ]);
});

test('only changed labels are patched', () => {
  expect(labelChanges({ a: '1', b: '2', c: '3' }, 'a=1\n\n b = 4\nedge')).toEqual({
    patch: { b: '4', edge: '', c: null },
    words: ['b=4', 'edge=', 'c-'],
  });
});
