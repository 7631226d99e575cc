import { expect, test } from 'vitest';
import { proofIn } from './arrival';

const DEPARTURE = { state: 's', verifier: 'v', next: '/console/' };
const at = (tail: string) => new URL(`https://localhost/console/sign-in${tail}`);

test("a link's code and a provider's code are proofs", () => {
  expect(proofIn(at('#link=abc'), null)).toEqual({ link: 'abc' });
  expect(proofIn(at('?code=c&state=s'), DEPARTURE)).toEqual({ oidc: { code: 'c', verifier: 'v' } });
  expect(proofIn(at(''), DEPARTURE)).toBeUndefined();
});

test.each([
  ['?code=c&state=other', DEPARTURE, 'did not begin'],
  ['?code=c', null, 'did not begin'],
  ['?error=e&error_description=Call+me', null, 'did not begin'],
  ['?error=access_denied&state=s', DEPARTURE, 'access_denied'],
])('%s is refused', (tail, departure, message) => {
  expect(() => proofIn(at(tail), departure)).toThrow(message);
});
