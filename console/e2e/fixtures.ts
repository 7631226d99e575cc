// The objects that the tests expect beside deploy/examples/hello.yaml.

import { HOSTILE, SHELL_IMAGE, TENANT, kubectl } from './cluster';

const RBAC = 'rbac.authorization.k8s.io';

function object(apiVersion: string, kind: string, qualifiedName: string, rest: object = {}) {
  const [name, namespace] = qualifiedName.split('/').reverse();
  const annotations = namespace === 'markup' ? { note: HOSTILE } : undefined;
  return { apiVersion, kind, metadata: { name, namespace, annotations }, ...rest };
}

export default async function setup(): Promise<void> {
  const talker = {
    name: 'talker',
    image: SHELL_IMAGE,
    command: ['sh', '-c', 'echo "$LINE"; exec sleep 3600'],
    env: [{ name: 'LINE', value: HOSTILE }],
  };
  const items = [
    ...['shop', 'markup', TENANT].map((name) => object('v1', 'Namespace', name)),
    object('v1', 'ServiceAccount', `${TENANT}/dev`),
    object(`${RBAC}/v1`, 'RoleBinding', `${TENANT}/dev`, {
      roleRef: { apiGroup: RBAC, kind: 'ClusterRole', name: 'edit' },
      subjects: [{ kind: 'ServiceAccount', namespace: TENANT, name: 'dev' }],
    }),
    object('v1', 'ConfigMap', 'hello/settings', { data: { greeting: 'Good morning' } }),
    object('v1', 'Secret', 'hello/login', { stringData: { password: 'swordfish' } }),
    object('net.fairlead.io/v1alpha1', 'Trigger', 'hello/refresh', {
      spec: { serviceAccountName: 'default', actions: [{ restart: { name: 'hello' } }] },
    }),
    // A role's name may hold nearly any character.
    object(`${RBAC}/v1`, 'Role', `markup/${HOSTILE}`),
    object('v1', 'ServiceAccount', 'markup/talker'),
    object('v1', 'Pod', 'markup/talker', {
      spec: {
        serviceAccountName: 'talker',
        terminationGracePeriodSeconds: 1,
        containers: [talker],
      },
    }),
    object('v1', 'Event', 'markup/remark', {
      involvedObject: { apiVersion: 'v1', kind: 'Pod', namespace: 'markup', name: 'talker' },
      type: 'Warning',
      reason: 'Remark',
      message: `It says ${HOSTILE}`,
      lastTimestamp: new Date().toISOString().replace(/\.\d+/, ''),
    }),
  ];
  await kubectl('apply --server-side -f -', { apiVersion: 'v1', kind: 'List', items });
}
