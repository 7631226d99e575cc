// The paths from VIPs and routes through nodes to pods, and the graph that they make.

import { failing, flowing, plus, type Box, type Edge, type Graph, type Rates } from './graph';

/** An edge, as far as one entry's traffic takes it. */
export interface Hop extends Partial<Pick<Edge, 'facts' | 'question'>> {
  rates?: Rates;
  /** Routes with the same backend share their counters. Hops with the same value count once. */
  counter?: string;
}

/** A Service's port, or a route's rule. */
export interface Entry {
  box: Box;
  /** Whether clients outside the cluster reach it. */
  isPublic: boolean;
  /** The whole entry's rates, if its nodes have none. */
  rates?: Rates;
  nodes: (Hop & { name: string; pods: (Hop & { box: Box })[] })[];
}

const ENTRIES_MAX = 14;
const PODS_PER_ENTRY_MAX = 12;

export function hasWords(text: string, words: string): boolean {
  return words
    .toLowerCase()
    .split(/\s+/)
    .every((word) => text.toLowerCase().includes(word));
}

/** The entries that match `text` themselves or by a pod. Those with a problem come first, then the public ones. */
export function chosen(entries: Entry[], text: string): Entry[] {
  const words = (entry: Entry) =>
    [entry.box, ...entry.nodes.flatMap((node) => node.pods.map((pod) => pod.box))]
      .map((box) => `${box.title} ${box.detail}`)
      .join(' ');
  const rank = (entry: Entry) => (entry.box.problem ? 0 : entry.isPublic ? 1 : 2);
  const matching = text ? entries.filter((entry) => hasWords(words(entry), text)) : entries;
  return matching.toSorted((a, b) => rank(a) - rank(b) || a.box.id.localeCompare(b.box.id));
}

/** Whether it is one of the cluster's own Services, and well. Those would crowd out the user's. */
export function isBackground({ box: { target, problem } }: Entry): boolean {
  const isApi = target?.namespace === 'default' && target.name === 'kubernetes';
  return !problem && (isApi || target?.namespace === 'kube-system');
}

export function pathGraph(entries: Entry[]): Graph {
  const shown = entries.slice(0, ENTRIES_MAX);
  const podsMax = shown.length === 1 ? 5 * PODS_PER_ENTRY_MAX : PODS_PER_ENTRY_MAX;
  const [nodes, pods, edges] = [
    new Map<string, Box>(),
    new Map<string, Box>(),
    new Map<string, Edge>(),
  ];
  const sums = new Map<string, Rates>();
  const counted = new Set<string>();
  const add = (id: string, rates?: Rates) => sums.set(id, plus(sums.get(id), rates));
  const connect = (
    origin: string,
    from: string,
    to: string,
    { rates, facts = [], question, counter }: Hop,
  ) => {
    const id = `${from}>${to}`;
    const edge = edges.get(id) ?? {
      id,
      from,
      to,
      weight: 0,
      label: '',
      isFailing: false,
      origins: [],
      facts,
      question,
    };
    edge.origins.push(origin);
    edges.set(id, edge);
    if (counter && counted.has(counter)) return;
    if (counter) counted.add(counter);
    add(id, rates);
    add(to, rates);
  };
  let omitted = entries.length - shown.length;
  for (const { box, rates, nodes: hops } of shown) {
    if (rates) add(box.id, rates);
    const all = [...new Set(hops.flatMap((node) => node.pods.map((pod) => pod.box.id)))].sort();
    const kept = new Set(all.slice(0, podsMax));
    omitted += all.length - kept.size;
    for (const node of hops) {
      const id = `node/${node.name}`;
      nodes.set(id, {
        id,
        title: node.name,
        detail: 'Node',
        target: { resource: 'v1/nodes', name: node.name },
      });
      add(box.id, node.rates);
      connect(box.id, box.id, id, node);
      for (const pod of node.pods.filter((one) => kept.has(one.box.id))) {
        if (!pods.get(pod.box.id)?.problem) pods.set(pod.box.id, pod.box);
        connect(box.id, id, pod.box.id, pod);
      }
    }
  }
  const measured = (box: Box): Box => ({
    ...box,
    figure: flowing(sums.get(box.id)),
    problem: box.problem ?? failing(sums.get(box.id)),
  });
  const byId = (boxes: Map<string, Box>) =>
    [...boxes.values()].sort((a, b) => a.id.localeCompare(b.id)).map(measured);
  return {
    columns: [
      { title: 'VIP or route', boxes: shown.map((entry) => measured(entry.box)) },
      { title: 'Node', boxes: byId(nodes) },
      { title: 'Pod', boxes: byId(pods) },
    ],
    edges: [...edges.values()].map((edge) => {
      const rates = sums.get(edge.id) ?? {};
      const [figure, problem] = [flowing(rates), failing(rates)];
      const weight = figure ? rates.requests || rates.packets || rates.connections || 0 : 0;
      return {
        ...edge,
        weight,
        isFailing: !!problem,
        label: [figure, problem].filter(Boolean).join(', '),
      };
    }),
    omitted,
  };
}

/** A pod, or a server that is known only by its address. */
export function podBox(
  namespace: string,
  name: string | undefined,
  address: string,
  node?: string | null,
): Box {
  if (!name)
    return { id: `server/${address}`, title: address, detail: node ? `on ${node}` : 'Server' };
  return {
    id: `pod/${namespace}/${name}`,
    title: name,
    detail: node ? `on ${node}` : address,
    target: { resource: 'v1/pods', namespace, name },
  };
}
