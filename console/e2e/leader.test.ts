// tests/cluster/tests/console.rs points CONSOLE_URL at the leader, and carries out the requests that this prints.

import { describe, expect, test } from 'vitest';
import { TENANT } from './cluster';
import { Tab } from './tab';

describe.runIf(process.env.CONSOLE_CHANGES_LEADER)('a change of leader', () => {
  const tab = new Tab('token');

  test('the page reconnects and catches up', async () => {
    await tab.go(`/resources/core/v1/serviceaccounts?ns=${TENANT}`);
    await tab.link('dev').waitFor();
    let loads = 0;
    tab.page.on('load', () => loads++);

    console.log('\nrequest: kill the leader');
    const notice = tab.page.getByText('Reconnecting.');
    await notice.waitFor();
    expect(await tab.link('dev').isVisible()).toBe(true);

    console.log('\nrequest: write and restart');
    await tab.link('after-the-change').waitFor({ timeout: 90_000 });
    await notice.waitFor({ state: 'detached' });
    expect(loads).toBe(0);
  });
});
