// The values of ConfigMaps and Secrets.

import type { ApiObject } from '../../lib/api';

export interface Holder extends ApiObject {
  data?: Record<string, string>;
  binaryData?: Record<string, string>;
  immutable?: boolean;
}

export interface Value {
  bytes: Uint8Array<ArrayBuffer>;
  /** Absent for binary data. */
  text?: string;
}

export function valueOf(holder: Holder, key: string): Value {
  const plain = new Map(Object.entries(holder.data ?? {})).get(key);
  if (holder.kind === 'ConfigMap' && plain !== undefined)
    return { bytes: new TextEncoder().encode(plain), text: plain };
  const encoded = plain ?? new Map(Object.entries(holder.binaryData ?? {})).get(key) ?? '';
  const bytes = Uint8Array.from(atob(encoded), (letter) => letter.charCodeAt(0));
  if (holder.kind === 'ConfigMap' || bytes.includes(0)) return { bytes };
  try {
    return {
      bytes,
      text: new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes),
    };
  } catch {
    return { bytes };
  }
}

/** The merge patch that sets a key, or removes it. */
export function patchOf(kind: string, key: string, text: string | null): object {
  if (kind === 'ConfigMap') return { data: { [key]: text }, binaryData: { [key]: null } };
  return text === null ? { data: { [key]: null } } : { stringData: { [key]: text } };
}
