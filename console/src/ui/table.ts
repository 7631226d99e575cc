// The columns and the window of a live table.

import type { Snippet } from 'svelte';
import type { Column, List, Row } from '../lib/live';

export const ROW_PX = 34;
/** The window moves in steps of this many rows, and has at least as many beyond each edge of the screen. */
const STEP = 10;
/** This many rows beyond each edge of the screen have elements. */
const DRAWN_BEYOND = 5;
const LETTER_PX = 7.2;
/** With the arrow of a sorted column. */
const PADDING_PX = 38;
const LETTERS_MAX = 48;

export interface Width {
  minPx: number;
  /** The column's weight when the row's width is shared out. Without it, the column has `minPx`. */
  share?: number;
}

export interface TableColumn<T = unknown> {
  title: string;
  /** By default it follows the longest `text`. */
  width?: Width;
  /** A crowded table cuts the column's text down to this width. */
  keptPx?: number;
  /** Space beside the text, as for a mark. */
  extraPx?: number;
  /** A value of `View.sort`. */
  sort?: string;
  /** The first click on its title sorts the largest first. */
  descending?: boolean;
  /** The content, unless there is a `cell`. Beside one, it is the tooltip. */
  text?: (row: Row<T>) => string | number | undefined;
  cell?: Snippet<[Row<T>]>;
  /** Left out on a narrow screen. */
  optional?: boolean;
  /** Left out while the columns do not fit, the lowest first. */
  spare?: number;
  number?: boolean;
}

/** `namespace` shows only if the list has several. `printed` stands for the kind's printer columns. */
export type ColumnSpec<T = unknown> =
  TableColumn<T> | 'name' | 'namespace' | 'kind' | 'state' | 'error' | 'age' | 'printed';

export function printed<T>(columns: Column[]): TableColumn<T>[] {
  const all = columns.map((column, index) => ({
    title: column.name,
    sort: column.name,
    text: (row: Row<T>) => String(row.cells[index] ?? '').replace(/^<none>$/, ''),
    optional: index > 0,
  }));
  return all.filter((_, index) => !columns[index]?.wide);
}

function widthOf<T>(
  { title, width, keptPx = 110, extraPx = 0 }: TableColumn<T>,
  letters: number,
): Width {
  const needPx =
    Math.ceil(Math.min(LETTERS_MAX, Math.max(letters, title.length)) * LETTER_PX) +
    PADDING_PX +
    extraPx;
  return width ?? { minPx: Math.min(needPx, keptPx), share: needPx / 100 };
}

/**
 * The style of each column's cells, or '' if it is left out. Free space is shared in proportion to need, so no text is
 * cut while all fit. A row is no grid, because a changed text in a grid leaves twice the garbage.
 */
export function stylesOf<T>(
  columns: TableColumn<T>[],
  letters: (column: TableColumn<T>) => number,
  tablePx: number,
  sort: string,
): string[] {
  const all = columns.map((column) => ({ column, ...widthOf(column, letters(column)) }));
  let excessPx = all.reduce((sum, { minPx }) => sum + minPx, -tablePx);
  const left = all
    .filter(({ column }) => column.spare !== undefined && column.sort !== sort)
    .sort((a, b) => (a.column.spare ?? 0) - (b.column.spare ?? 0))
    .filter(({ minPx }) => (excessPx -= minPx) + minPx > 0);
  return all.map((one) => {
    const alignment = one.column.number ? '; text-align: right' : '';
    const style = `flex: ${one.share ?? 0} 0 0px; min-width: ${one.minPx}px${alignment}`;
    return left.includes(one) ? '' : style;
  });
}

export function windowAt(scrollPx: number, heightPx: number): { offset: number; limit: number } {
  const offset = Math.max(0, (Math.floor(scrollPx / ROW_PX / STEP) - 1) * STEP);
  return { offset, limit: Math.min(100, Math.ceil(heightPx / ROW_PX) + 3 * STEP) };
}

/** The part of the window that has elements. */
export function drawnAt<T>(
  scrollPx: number,
  heightPx: number,
  { offset, rows }: List<T>,
): { offset: number; rows: Row<T>[] } {
  const from = Math.max(0, Math.floor(scrollPx / ROW_PX) - DRAWN_BEYOND - offset);
  const to = Math.max(0, Math.floor((scrollPx + heightPx) / ROW_PX) + DRAWN_BEYOND - offset);
  return { offset: offset + from, rows: rows.slice(from, to) };
}
