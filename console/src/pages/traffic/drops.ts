// Dropped packets of all nodes, by reason and service.

import type { Drops, OnNode } from '../../lib/views';

export interface DropRow {
  reason: string;
  description: string;
  service: string;
  packets: number;
  nodes: string[];
  ageSeconds?: number;
}

/** The most recent come first. A namespace selects the drops of its services. */
export function dropRows(replies: OnNode<Drops[]>[], namespace: string): DropRow[] {
  const rows = new Map<string, DropRow>();
  for (const { node, body } of replies) {
    for (const { reason, description, packets: all, services, last } of body) {
      const rest = {
        service: null,
        packets: all - services.reduce((sum, one) => sum + one.packets, 0),
        last,
      };
      for (const part of [...services, rest]) {
        const service = part.service ?? '';
        if (part.packets <= 0 || (namespace && !service.startsWith(`${namespace}/`))) continue;
        const row = rows.get(`${reason} ${service}`) ?? {
          reason,
          description,
          service,
          packets: 0,
          nodes: [],
        };
        const age = part.last?.ageSeconds;
        row.packets += part.packets;
        if (!row.nodes.includes(node)) row.nodes.push(node);
        if (typeof age === 'number') row.ageSeconds = Math.min(age, row.ageSeconds ?? age);
        rows.set(`${reason} ${service}`, row);
      }
    }
  }
  const age = (row: DropRow) => row.ageSeconds ?? Number.MAX_SAFE_INTEGER;
  return [...rows.values()].sort((a, b) => age(a) - age(b) || b.packets - a.packets);
}
