import { expect, test } from 'vitest';
import {
  imagesPatch,
  jobOf,
  rollbackPatch,
  selects,
  type Workload,
  type WorkloadSpec,
} from './workload';

const REVISION = 'deployment.kubernetes.io/revision';
const CAUSE = 'kubernetes.io/change-cause';
const spec = { containers: [{ name: 'app', image: 'web:1' }] };

function object(spec: WorkloadSpec, annotations?: Record<string, string>): Workload {
  return {
    apiVersion: 'apps/v1',
    kind: 'Any',
    metadata: { name: 'web', uid: '7', annotations },
    spec,
  };
}

test('a Deployment gets the old template and its cause', () => {
  const template = { metadata: { labels: { app: 'web', 'pod-template-hash': '5d' } }, spec };
  const set = object({ template }, { [REVISION]: '1', [CAUSE]: 'first' });
  expect(rollbackPatch(object({}, { [REVISION]: '2', [CAUSE]: 'second', new: '1' }), set)).toEqual({
    type: 'json',
    body: [
      {
        op: 'replace',
        path: '/spec/template',
        value: { metadata: { labels: { app: 'web' } }, spec },
      },
      { op: 'add', path: '/metadata/annotations', value: { [REVISION]: '2', [CAUSE]: 'first' } },
    ],
  });
  expect(template.metadata.labels).toHaveProperty('pod-template-hash');
});

test('a ControllerRevision is its own patch', () => {
  const data = { spec: { template: { $patch: 'replace', spec } } };
  expect(rollbackPatch(object({}), { ...object({}), data })).toEqual({
    type: 'strategic',
    body: data,
  });
});

test('a CronJob has its pods below its Job', () => {
  const cronJob = object({ jobTemplate: { spec: { template: { spec } } } });
  expect(imagesPatch(cronJob, spec.containers)).toEqual({ spec: cronJob.spec });
  expect(jobOf(cronJob, new Date(36))).toMatchObject({
    metadata: { name: 'web-10', ownerReferences: [{ uid: '7', controller: true }] },
    spec: { template: { spec } },
  });
});

test('a Service without a selector selects nothing', () => {
  const labels = { app: 'web', tier: 'front' };
  const selectors = ['app=web', 'app=web,tier=back', undefined];
  expect(selectors.map((selector) => selects(selector, labels))).toEqual([true, false, false]);
});
