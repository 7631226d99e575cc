// Columns of boxes with edges between them, and their positions in a picture.

import { compact } from '../../lib/format';
import type { Target } from '../../lib/routes';
import type { Line } from '../../lib/views';
import type { Question } from './trace';

export interface Box {
  id: string;
  title: string;
  detail: string;
  /** Its traffic. */
  figure?: string;
  /** Replaces the figure, in red. */
  problem?: string;
  target?: Target;
  /** Instead of a target: the filter that shows what this box stands for. */
  filter?: string;
  /** Its position from the top, in boxes. Without one it follows its sources. */
  row?: number;
}

export interface Edge {
  id: string;
  from: string;
  to: string;
  /** Its traffic in any unit; 0 if it is idle. */
  weight: number;
  label: string;
  isFailing: boolean;
  /** The boxes of the first column whose traffic takes it. */
  origins: string[];
  /** Known without a trace. */
  facts: Line[];
  question?: Question;
}

export interface Graph {
  columns: { title: string; boxes: Box[] }[];
  edges: Edge[];
  /** The rows at which its bands end. The edges of such a graph stay apart, so each has room for its label. */
  bands?: number[];
  /** The number of things that did not fit. */
  omitted: number;
}

export interface Rates {
  requests?: number;
  packets?: number;
  connections?: number;
  drops?: number;
  errors?: number;
}

export function plus(a: Rates = {}, b: Rates = {}): Rates {
  const sum = { ...a };
  for (const key of Object.keys(b) as (keyof Rates)[]) sum[key] = (sum[key] ?? 0) + (b[key] ?? 0);
  return sum;
}

function perSecond(value: number | undefined, unit: string): string | undefined {
  return value && value >= 0.05 ? `${compact(value)} ${unit}/s` : undefined;
}

/** Empty if nothing flows. */
export function flowing({ requests, packets, connections }: Rates = {}): string {
  return (
    perSecond(requests, 'req') ?? perSecond(packets, 'pkt') ?? perSecond(connections, 'conn') ?? ''
  );
}

export function failing({ drops, errors }: Rates = {}): string | undefined {
  return perSecond(drops, 'drops') ?? perSecond(errors, 'errors');
}

export const BOX_PX = 46;
const STEP_PX = BOX_PX + 10;
const HEAD_PX = 28;
/** The space between two bands, in rows. */
export const BAND_GAP = 0.2;

const LABEL_LETTER_PX = 6;
const LABEL_PX = 17;

interface Point {
  x: number;
  y: number;
}

/** A label's middle, and half of its width. */
type Label = Point & { half: number };

/** Finds a position on the curve between two points that no earlier label has, and notes it in `taken`. */
function placeLabel(label: string, from: Point, to: Point, taken: Label[]): Label {
  const half = (label.length * LABEL_LETTER_PX) / 2 + 6;
  const [left, right] = [Math.min(from.x, to.x) + half, Math.max(from.x, to.x) - half];
  const at = (t: number) => ({
    x: Math.max(left, Math.min(right, from.x + (to.x - from.x) * (1.5 * t * (1 - t) + t ** 3))),
    y: from.y + (to.y - from.y) * t * t * (3 - 2 * t),
    half,
  });
  const isFree = ({ x, y }: Point) =>
    taken.every((one) => Math.abs(one.x - x) > one.half + half || Math.abs(one.y - y) > LABEL_PX);
  const position =
    (from.y === to.y ? [0.5] : [0.15, 0.3, 0.5, 0.7, 0.85]).map(at).find(isFree) ?? at(0.5);
  if (label) taken.push(position);
  return position;
}

export interface Layout {
  height: number;
  boxWidth: number;
  /** The heights of the lines between bands. */
  rules: number[];
  columns: { title: string; x: number }[];
  boxes: (Box & { x: number; y: number })[];
  edges: (Edge & {
    path: string;
    x: number;
    y: number;
    thickness: number;
    labelAt: Label;
    name: string;
  })[];
}

/** Each box is as near to the middle of its sources as the others allow. Positions never depend on traffic. */
export function layout(graph: Graph, width: number): Layout {
  const gaps = graph.columns.length - 1;
  const boxWidth = Math.min(300, Math.floor(width / (gaps * 1.55 + 1)));
  const rows =
    graph.bands?.at(-1) ?? Math.max(...graph.columns.map((column) => column.boxes.length));
  const columns = graph.columns.map(({ title }, index) => ({
    title,
    x: (index * (width - boxWidth)) / gaps,
  }));
  const placed = new Map<string, Layout['boxes'][number]>();
  graph.columns.forEach(({ boxes }, index) => {
    const middle = (box: Box) => {
      const sources = graph.edges.flatMap((edge) =>
        edge.to === box.id ? (placed.get(edge.from)?.y ?? []) : [],
      );
      return sources.reduce((sum, y) => sum + y, 0) / Math.max(1, sources.length);
    };
    const sorted = boxes.map((box) => ({ box, y: middle(box) })).sort((a, b) => a.y - b.y);
    sorted.forEach(({ box }, row) => {
      const y = HEAD_PX + (box.row ?? ((row + 0.5) * rows) / boxes.length - 0.5) * STEP_PX;
      placed.set(box.id, { ...box, x: columns[index]?.x ?? 0, y });
    });
  });
  const most = Math.max(1, ...graph.edges.map((edge) => edge.weight));
  const labels: Label[] = [];
  const edgesAt = (id: string, end: 'from' | 'to') =>
    graph.edges.filter((edge) => edge[end] === id).length;
  const edges = graph.edges.flatMap((edge) => {
    const [from, to] = [placed.get(edge.from), placed.get(edge.to)];
    if (!from || !to) return [];
    const [x1, y1, x2, y2] = [from.x + boxWidth, from.y + BOX_PX / 2, to.x, to.y + BOX_PX / 2];
    const x = (x1 + x2) / 2;
    const path = `M${x1} ${y1}C${x} ${y1} ${x} ${y2} ${x2} ${y2}`;
    const thickness = 1.25 + (1.75 * Math.log1p(edge.weight)) / Math.log1p(most);
    const [start, end] = [
      { x: x1, y: y1 },
      { x: x2, y: y2 },
    ];
    // A label prefers the end at which fewer edges meet.
    const fansOut = edgesAt(edge.from, 'from') > edgesAt(edge.to, 'to');
    return [
      {
        ...edge,
        path,
        x,
        y: (y1 + y2) / 2,
        thickness,
        labelAt: placeLabel(edge.label, fansOut ? end : start, fansOut ? start : end, labels),
        name: `${from.title} to ${to.title}`,
      },
    ];
  });
  return {
    height: HEAD_PX + rows * STEP_PX,
    boxWidth,
    rules: (graph.bands ?? []).slice(0, -1).map((row) => HEAD_PX + row * STEP_PX + 1),
    columns,
    boxes: [...placed.values()],
    edges,
  };
}

/** The edges on the paths through a box or an edge. */
export function related(edges: Edge[], id: string): Edge[] {
  const chosen = edges.find((edge) => edge.id === id);
  if (!chosen)
    return edges.filter((edge) => edge.from === id || edge.to === id || edge.origins.includes(id));
  const continues = (edge: Edge) =>
    (edge.from === chosen.to || edge.to === chosen.from) &&
    edge.origins.some((one) => chosen.origins.includes(one));
  return edges.filter((edge) => edge === chosen || continues(edge));
}

/** Cuts the middle, because the names of pods differ at their end. */
export function shortened(text: string, length: number): string {
  if (text.length <= length) return text;
  const tail = Math.max(0, Math.floor((length - 1) / 2));
  return `${text.slice(0, Math.max(0, length - 1 - tail))}…${text.slice(text.length - tail)}`;
}
