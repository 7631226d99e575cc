import { expect, test } from 'vitest';
import { effect } from './policy';

test.each([
  [{ policyTypes: ['Egress'] }, 'not restricted'],
  [{ policyTypes: ['Ingress'], egress: [{}] }, 'allows nothing'],
  [{ policyTypes: ['Ingress'], ingress: [{ ports: [{}] }, { from: [] }] }, 'allows everything'],
  [{ policyTypes: ['Ingress'], ingress: [{ from: [{}] }] }, '1 rule'],
])('%j: %s', (spec, expected) => {
  expect(effect(spec, 'Ingress')).toBe(expected);
});
