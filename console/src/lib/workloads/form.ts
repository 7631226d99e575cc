// The form that deploys an image: its checks, and the objects that it stands for.

import type { ApiObject } from '../api';

export interface Form {
  name: string;
  namespace: string;
  image: string;
  /** One argument on each line. It replaces the image's entry point. */
  command: string;
  replicas: string;
  cpu: string;
  memory: string;
  ports: { number: string; protocol: 'TCP' | 'UDP' }[];
  /** A pod is ready only once its first TCP port accepts connections. */
  probe: boolean;
  environment: { name: string; value: string }[];
  volume: { on: boolean; path: string; size: string; storageClass: string };
  service: { on: boolean; type: 'ClusterIP' | 'NodePort' | 'LoadBalancer' };
  ingress: { on: boolean; host: string; path: string; secret: string };
  autoscaler: { on: boolean; max: string; cpuPercent: string };
}

export const RESOURCES = {
  PersistentVolumeClaim: 'v1/persistentvolumeclaims',
  Service: 'v1/services',
  Ingress: 'networking.k8s.io/v1/ingresses',
  Deployment: 'apps/v1/deployments',
  HorizontalPodAutoscaler: 'autoscaling/v2/horizontalpodautoscalers',
};

export interface Manifest extends ApiObject {
  kind: keyof typeof RESOURCES;
}

/** Sentences by the fields' paths, such as `ports.0`. */
export type Problems = Partial<Record<string, string>>;

const LABEL = '[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?';
/** Only a registry's host and a tag may have capitals. */
const IMAGE = /^([\w.:[\]-]+\/)?[a-z0-9][a-z0-9._/-]*(:\w[\w.-]*)?(@\S+)?$/;
const NAMESPACE = new RegExp(`^${LABEL}$`);
const NAME = new RegExp(`^(?=[a-z])${LABEL}$`);
const HOST = new RegExp(`^(\\*\\.)?${LABEL}(\\.${LABEL})*$`);
/** A number of bytes without a unit is nearly always a mistake. */
const SIZE = /^\d+(\.\d+)?([KMGT]i|[kMGT])$/;

export function blank(namespace: string): Form {
  return {
    name: '',
    namespace,
    image: '',
    command: '',
    replicas: '1',
    cpu: '',
    memory: '',
    ports: [{ number: '', protocol: 'TCP' }],
    probe: true,
    environment: [],
    volume: { on: false, path: '/data', size: '1Gi', storageClass: '' },
    service: { on: false, type: 'ClusterIP' },
    ingress: { on: false, host: '', path: '/', secret: '' },
    autoscaler: { on: false, max: '5', cpuPercent: '80' },
  };
}

export function problemsOf(form: Form): Problems {
  const problems: Problems = {};
  const check = (field: string, isGood: boolean, problem: string) => {
    if (!isGood) problems[field] ??= problem;
  };
  const { volume, ingress, autoscaler } = form;
  check(
    'name',
    NAME.test(form.name),
    'Use up to 63 small letters, digits and hyphens. Begin with a letter.',
  );
  check('namespace', NAMESPACE.test(form.namespace), 'Name a namespace, such as default.');
  check(
    'image',
    IMAGE.test(form.image.trim()),
    'Name an image in small letters, such as nginx:1.27.',
  );
  check('replicas', isWithin(form.replicas, 0, 2 ** 31 - 1), 'Give a whole number.');
  check('cpu', /^(\d+m|\d+(\.\d+)?)?$/.test(form.cpu), 'Give cores, such as 0.5 or 100m.');
  check('memory', !form.memory || SIZE.test(form.memory), 'Give a size, such as 256Mi.');
  form.ports.forEach(({ number, protocol }, index) => {
    if (number === '') return;
    const isSame = (port: Form['ports'][number]) =>
      Number(port.number) === Number(number) && port.protocol === protocol;
    check(`ports.${index}`, isWithin(number, 1, 65_535), 'Give a port from 1 to 65535.');
    check(`ports.${index}`, form.ports.findIndex(isSame) === index, 'This port is listed already.');
  });
  form.environment.forEach(({ name, value }, index) => {
    if (name === '' && value === '') return;
    const first = form.environment.findIndex((variable) => variable.name === name);
    check(`environment.${index}`, /^[^=\s]+$/.test(name), 'Give a name without spaces and =.');
    check(`environment.${index}`, first === index, 'This variable is listed already.');
  });
  if (volume.on) {
    check('volume.path', /^\/./.test(volume.path), 'Give a folder, such as /data.');
    check('volume.size', SIZE.test(volume.size), 'Give a size, such as 10Gi.');
  }
  const ports = portsOf(form);
  if (form.service.on) check('ports.0', ports.length > 0, 'A Service needs a port.');
  if (ingress.on) {
    const hasTcp = ports.some((port) => port.protocol === 'TCP');
    check('ports.0', hasTcp, 'An Ingress needs a TCP port.');
    check(
      'ingress.host',
      !ingress.host || HOST.test(ingress.host),
      'Give a host, such as shop.example.com.',
    );
    check('ingress.host', !ingress.secret || ingress.host !== '', 'A certificate needs a host.');
    check('ingress.path', ingress.path.startsWith('/'), 'Begin the path with /.');
  }
  if (autoscaler.on) {
    const least = Number(form.replicas) || 1;
    check('replicas', Number(form.replicas) > 0, 'An autoscaler needs at least 1 pod.');
    check('cpu', parseFloat(form.cpu) > 0, 'An autoscaler needs a CPU request, such as 100m.');
    check(
      'autoscaler.max',
      isWithin(autoscaler.max, least, 2 ** 31 - 1),
      `Give at least ${least}.`,
    );
    check(
      'autoscaler.cpuPercent',
      isWithin(autoscaler.cpuPercent, 1, 10_000),
      'Give a percentage, such as 80.',
    );
  }
  return problems;
}

/**
 * The objects, in the order of their creation. The Service and the Ingress precede the Deployment, so that its first
 * pods get the readiness gate. Unset members are `undefined`, which JSON and YAML leave out.
 */
export function objectsOf(form: Form): Manifest[] {
  const { name, namespace, volume, ingress, autoscaler } = form;
  const labels = () => ({ app: name });
  const objects: Manifest[] = [];
  const add = (kind: Manifest['kind'], spec: object) => {
    const apiVersion = RESOURCES[kind].replace(/\/\w+$/, '');
    objects.push({ apiVersion, kind, metadata: { name, namespace, labels: labels() }, spec });
  };
  const ports = portsOf(form);
  const firstTcp = ports.find((port) => port.protocol === 'TCP')?.port;

  if (volume.on) {
    add('PersistentVolumeClaim', {
      accessModes: ['ReadWriteOnce'],
      storageClassName: volume.storageClass || undefined,
      resources: { requests: { storage: volume.size } },
    });
  }
  if (form.service.on || ingress.on) {
    add('Service', { type: form.service.type, selector: labels(), ports });
  }
  if (ingress.on) {
    const backend = { service: { name, port: { number: firstTcp } } };
    const paths = [{ path: ingress.path, pathType: 'Prefix', backend }];
    add('Ingress', {
      tls: ingress.secret ? [{ hosts: [ingress.host], secretName: ingress.secret }] : undefined,
      rules: [{ host: ingress.host || undefined, http: { paths } }],
    });
  }
  add('Deployment', {
    replicas: Number(form.replicas),
    selector: { matchLabels: labels() },
    // A new pod on another node could not mount the volume while an old one has it.
    strategy: volume.on ? { type: 'Recreate' } : undefined,
    template: {
      metadata: { labels: labels() },
      spec: {
        containers: [containerOf(form, form.probe ? firstTcp : undefined)],
        volumes: volume.on
          ? [{ name: 'data', persistentVolumeClaim: { claimName: name } }]
          : undefined,
      },
    },
  });
  if (autoscaler.on) {
    const target = { type: 'Utilization', averageUtilization: Number(autoscaler.cpuPercent) };
    add('HorizontalPodAutoscaler', {
      scaleTargetRef: { apiVersion: 'apps/v1', kind: 'Deployment', name },
      minReplicas: Number(form.replicas),
      maxReplicas: Number(autoscaler.max),
      metrics: [{ type: 'Resource', resource: { name: 'cpu', target } }],
    });
  }
  return objects;
}

function containerOf(form: Form, probed: number | undefined): object {
  const some = <T>(list: T[]) => (list.length > 0 ? list : undefined);
  const requests = { cpu: form.cpu || undefined, memory: form.memory || undefined };
  const variables = form.environment.filter(({ name }) => name !== '');
  return {
    name: form.name,
    image: form.image.trim(),
    command: some(form.command.split('\n').filter((word) => word !== '')),
    ports: some(portsOf(form).map(({ port, ...rest }) => ({ ...rest, containerPort: port }))),
    env: some(variables.map(({ name, value }) => ({ name, value }))),
    resources: form.cpu || form.memory ? { requests } : undefined,
    readinessProbe: probed ? { tcpSocket: { port: probed }, periodSeconds: 2 } : undefined,
    volumeMounts: form.volume.on ? [{ name: 'data', mountPath: form.volume.path }] : undefined,
  };
}

function portsOf(form: Form) {
  return form.ports
    .filter(({ number }) => number !== '')
    .map(({ number, protocol }) => {
      const port = Number(number);
      return { name: `${protocol.toLowerCase()}-${port}`, port, protocol };
    });
}

function isWithin(text: string, least: number, most: number): boolean {
  return /^\d+$/.test(text) && Number(text) >= least && Number(text) <= most;
}
