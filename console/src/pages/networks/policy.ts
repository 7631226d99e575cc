// A NetworkPolicy in a few words.

export interface PolicySpec {
  policyTypes?: string[];
  ingress?: Rule[];
  egress?: Rule[];
}
interface Rule {
  from?: unknown[];
  to?: unknown[];
  ports?: unknown[];
}

export function effect(spec: PolicySpec | undefined, direction: 'Ingress' | 'Egress'): string {
  if (!spec?.policyTypes?.includes(direction)) return 'not restricted';
  const rules = (direction === 'Ingress' ? spec.ingress : spec.egress) ?? [];
  if (rules.length === 0) return 'allows nothing';
  if (rules.some(({ from, to, ports }) => !from?.length && !to?.length && !ports?.length))
    return 'allows everything';
  return rules.length === 1 ? '1 rule' : `${rules.length} rules`;
}
