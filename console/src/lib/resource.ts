// A resource is written `v1/pods` or `apps/v1/deployments`, and may end with a subresource: `v1/pods/exec`.

export interface Resource {
  group: string;
  version: string;
  plural: string;
  subresource?: string;
}

export function parseResource(resource: string): Resource {
  const parts = resource.split('/');
  const [group = '', version = '', plural = '', subresource] =
    parts[0] === 'v1' ? ['', ...parts] : parts;
  return { group, version, plural, subresource };
}

/** The API's path of a collection, or of an object. */
export function apiPath(resource: string, namespace?: string, name?: string): string {
  const { group, version, plural, subresource } = parseResource(resource);
  const root = group ? ['apis', group, version] : ['api', version];
  const parts = [
    ...root,
    ...(namespace ? ['namespaces', namespace] : []),
    plural,
    name,
    subresource,
  ];
  return parts.map((part) => (part ? `/${encodeURIComponent(part)}` : '')).join('');
}

/** kubectl's unambiguous name: `pods`, `deployments.apps`. */
export function qualifiedName(resource: string): string {
  const { group, plural } = parseResource(resource);
  return group ? `${plural}.${group}` : plural;
}

/** Quotes, and the backslashes that fish would read as an escape even between quotes. */
const UNQUOTABLE = /'|\\(?=['\\\p{Cc}]|$)/gu;

/** A command line that is safe to paste into a shell. */
export function commandLine(...words: string[]): string {
  const quoted = (word: string) =>
    /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replace(UNQUOTABLE, "'\\$&'")}'`;
  // A terminal may obey a control character even between quotes.
  const escaped = (control: string) =>
    `'$'\\u${control.charCodeAt(0).toString(16).padStart(4, '0')}''`;
  return words.map((word) => quoted(word).replace(/\p{Cc}/gu, escaped)).join(' ');
}

export function kubectl(namespace: string | undefined, ...words: string[]): string {
  return commandLine('kubectl', ...(namespace ? ['-n', namespace] : []), ...words);
}
