// The fields of a kind, from the API's OpenAPI documents.

import { api } from '../api';

export interface Schema {
  $ref?: string;
  allOf?: Schema[];
  type?: string;
  description?: string;
  enum?: unknown[];
  required?: string[];
  items?: Schema;
  properties?: Record<string, Schema>;
  additionalProperties?: Schema | boolean;
  'x-kubernetes-group-version-kind'?: { group: string; version: string; kind: string }[];
}

export type Schemas = Record<string, Schema>;

export interface Field {
  name: string;
  type: string;
  description: string;
  required: boolean;
  values: string[];
}

const documents = new Map<string, Promise<Schemas>>();

/** Empty if the cluster describes no such group. The editor works without help. */
export function schemasOf(apiVersion: string): Promise<Schemas> {
  if (!/^([a-z0-9][a-z0-9.-]*\/)?v\d\w*$/.test(apiVersion)) return Promise.resolve({});
  const path = `/openapi/v3/${apiVersion.includes('/') ? 'apis' : 'api'}/${apiVersion}`;
  const document =
    documents.get(path) ??
    api.get<{ components: { schemas: Schemas } }>(path).then(
      ({ components }) => components.schemas,
      () => {
        setTimeout(() => documents.delete(path), 10_000);
        return {};
      },
    );
  documents.set(path, document);
  return document;
}

/** The fields of the object that the keys `parents` lead to. */
export function fieldsAt(
  schemas: Schemas,
  apiVersion: string,
  kind: string,
  parents: string[],
): Field[] {
  const resolved = (schema: Schema): Schema => {
    const name = (schema.$ref ?? schema.allOf?.[0]?.$ref)?.split('/').at(-1);
    return name ? { ...schemas[name], ...schema } : schema;
  };
  let schema = Object.values(schemas).find((one) =>
    one['x-kubernetes-group-version-kind']?.some(
      (it) => it.kind === kind && [it.group, it.version].filter(Boolean).join('/') === apiVersion,
    ),
  );
  for (const key of parents) {
    const child: Schema | boolean | undefined =
      schema?.properties?.[key] ?? schema?.additionalProperties;
    if (typeof child !== 'object') return [];
    const field = resolved(child);
    schema = field.items ? resolved(field.items) : field;
  }
  return Object.entries(schema?.properties ?? {}).map(([name, property]) => {
    const {
      type = 'any',
      description = '',
      enum: values = type === 'boolean' ? [true, false] : [],
    } = resolved(property);
    return {
      name,
      type,
      description,
      required: schema?.required?.includes(name) ?? false,
      values: values.map(String),
    };
  });
}
