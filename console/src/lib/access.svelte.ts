// The user's permissions, as reactive responses to SelfSubjectAccessReviews.

import { SvelteMap } from 'svelte/reactivity';
import { api } from './api';
import { parseResource } from './resource';

const REVIEWS = '/apis/authorization.k8s.io/v1/selfsubjectaccessreviews';
const FRESH_MS = 60_000;
const RETRY_MS = 3000;
const EVERYTHING = { resourceAttributes: { verb: '*', group: '*', resource: '*' } };
const EVERYTHING_KEY = JSON.stringify(EVERYTHING);

const verdicts = new SvelteMap<string, boolean>();
const askedAt: Record<string, number> = {};

function verdict(spec: object, key = JSON.stringify(spec)): boolean | undefined {
  if (Date.now() - (askedAt[key] ?? 0) > FRESH_MS) void review(key, spec);
  return verdicts.get(key);
}

async function review(key: string, spec: object): Promise<void> {
  askedAt[key] = Date.now();
  const body = { apiVersion: 'authorization.k8s.io/v1', kind: 'SelfSubjectAccessReview', spec };
  try {
    verdicts.set(
      key,
      (await api.post<{ status: { allowed: boolean } }>(REVIEWS, body)).status.allowed,
    );
  } catch (error) {
    const { code } = error as { code?: number };
    if (code === 401 || code === 403) verdicts.set(key, false);
    else setTimeout(() => void review(key, spec), RETRY_MS);
  }
}

/** As `can`, but undefined until the response has come. */
export function allowed(
  verb: string,
  resource: string,
  namespace?: string,
  name?: string,
): boolean | undefined {
  if (resource.startsWith('/')) return verdict({ nonResourceAttributes: { verb, path: resource } });
  // An administrator needs only this one review.
  const isAdministrator = verdict(EVERYTHING, EVERYTHING_KEY);
  if (isAdministrator !== false) return isAdministrator;
  const { group, plural, subresource } = parseResource(resource);
  return verdict({
    resourceAttributes: {
      verb,
      group,
      resource: plural,
      subresource,
      namespace: namespace || undefined,
      name,
    },
  });
}

/**
 * Whether the user may do something: `can('create', 'v1/pods/exec', namespace)`, `can('get', '/fairlead/v1/status')`.
 * No namespace means all. It is reactive, and false until the response has come.
 */
export function can(verb: string, resource: string, namespace?: string, name?: string): boolean {
  return allowed(verb, resource, namespace, name) === true;
}
