// The ways in that arrive by the address: netctl's link, and the return from an OpenID provider.

import type { Proof } from '../lib/session.svelte';

/** The tab's record of a sign-in that it began at the provider. */
export interface Departure {
  state: string;
  verifier: string;
  /** The address to return to. */
  next: string;
}

/** Throws if the provider refused, or if this tab did not ask it. */
export function proofIn(address: URL, departure: Departure | null): Proof | undefined {
  const link = new URLSearchParams(address.hash.slice(1)).get('link');
  if (link) return { link };
  const query = address.searchParams;
  const [code, error] = [query.get('code'), query.get('error')];
  if (!code && !error) return undefined;
  if (!departure || query.get('state') !== departure.state)
    throw new Error('This sign-in did not begin in this tab. Try again.');
  if (!code) throw new Error(`The provider refused: ${query.get('error_description') ?? error}`);
  return { oidc: { code, verifier: departure.verifier } };
}
