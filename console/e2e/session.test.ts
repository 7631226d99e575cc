import { describe, expect, test } from 'vitest';
import { TENANT, consoleUrl, helloPod, kubectl, newLink, tenantToken } from './cluster';
import { inspect } from './inspect';
import { Tab } from './tab';

describe('signing in', () => {
  const tab = new Tab();
  const signOut = async () => {
    await tab.button('Sign out', tab.page.getByRole('banner')).click();
    await tab.page.waitForURL(/sign-in$/);
  };

  test('a link works once', async () => {
    const link = await newLink();
    await tab.signInByLink(link);
    expect(tab.page.url()).not.toContain('link=');
    expect(await tab.page.context().cookies()).toMatchObject([
      { httpOnly: true, secure: true, sameSite: 'Strict' },
    ]);
    await signOut();
    await tab.page.goto(link);
    await tab.page.getByRole('alert').waitFor();
    await tab.go('/pods');
    await tab.seesTitle('Sign in to Fairlead');
  });

  test('a link changes no session without a click', async () => {
    await tab.signInByLink(await newLink());
    const key = () => tab.page.evaluate(() => localStorage.getItem('fairlead.key'));
    const before = await key();
    await tab.page.goto(await newLink());
    await tab.page.getByText('This link signs you in as').waitFor();
    expect(await key()).toBe(before);
    await tab.go('/');
    await signOut();
  });

  test('a wrong token is refused, and a right one keeps the address', async () => {
    await tab.go('/');
    await tab.page.getByLabel('Or paste a token').fill('wrong');
    await tab.button('Sign in').click();
    await tab.page.getByRole('alert').waitFor();
    await inspect(tab, 'sign-in');
    await tab.signInByToken(await tenantToken(), '/workloads');
    await tab.seesTitle('Workloads');
    await tab.page.waitForURL(new RegExp(`ns=${TENANT}`));
    await signOut();
  });
});

describe("a pod's page behind the API's proxy", () => {
  const tab = new Tab('link');
  const proxy = async () =>
    new URL(`/api/v1/namespaces/hello/pods/${await helloPod()}:8080/proxy/`, consoleUrl()).href;

  test('is not reached by a session', async () => {
    const statusOf = (address: string) =>
      tab.page.evaluate(async (address) => {
        const headers = { 'Fairlead-Console': localStorage.getItem('fairlead.key') ?? '' };
        return (await fetch(address, { headers })).status;
      }, address);
    expect(await statusOf('/api/v1/namespaces/hello')).toBe(200);
    expect(await statusOf(await proxy())).toBeOneOf([401, 403]);
  });

  test('cannot use the session when other credentials open it', async () => {
    await kubectl('-n hello create serviceaccount visitor');
    await kubectl('-n hello create role visitor --verb get --resource pods/proxy');
    await kubectl(
      '-n hello create rolebinding visitor --role visitor --serviceaccount hello:visitor',
    );
    const token = await kubectl('-n hello create token visitor');
    const page = await tab.page.context().newPage();
    await page.setExtraHTTPHeaders({ Authorization: `Bearer ${token}` });
    const address = await proxy();
    await expect.poll(async () => (await page.goto(address))?.status()).toBe(200);
    await page.setExtraHTTPHeaders({});

    // This runs with the rights of the pod's own scripts.
    const gained = await page.evaluate(async () => {
      const attempt = (step: () => unknown) =>
        Promise.resolve()
          .then(step)
          .catch(() => 'refused');
      const path = '/api/v1/namespaces/hello/secrets/login';
      return {
        origin: window.origin,
        key: await attempt(() => localStorage.getItem('fairlead.key')),
        cookie: await attempt(() => document.cookie),
        secret: await attempt(async () => (await fetch(path, { credentials: 'include' })).status),
      };
    });
    expect(gained).toEqual({
      origin: 'null',
      key: 'refused',
      cookie: 'refused',
      secret: 'refused',
    });
    await page.close();
  });
});
