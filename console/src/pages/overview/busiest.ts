import type { Service } from '../../lib/views';

type PortRates = Pick<Service, 'name' | 'connectionsPerSecond' | 'bytesPerSecond'>;

interface Load {
  namespace: string;
  name: string;
  connections: number;
  received: number;
}

/** Sums each Service's ports and nodes, and leaves out the idle ones. An empty `scope` means all namespaces. */
export function busiest(ports: PortRates[], scope: string): Load[] {
  const loads = new Map<string, Load>();
  for (const port of ports) {
    const [key, namespace, name] = /^([^/]+)\/([^:]+)/.exec(port.name ?? '') ?? [];
    if (!key || !namespace || !name || (scope && namespace !== scope)) continue;
    const load = loads.get(key) ?? { namespace, name, connections: 0, received: 0 };
    load.connections += port.connectionsPerSecond;
    load.received += port.bytesPerSecond;
    loads.set(key, load);
  }
  return [...loads.values()]
    .filter((load) => load.connections > 0 || load.received > 0)
    .sort((a, b) => b.received - a.received || b.connections - a.connections);
}
