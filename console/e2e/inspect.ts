// Checks a view with axe-core in both themes and at a phone's width.

import axe from 'axe-core';
import { expect } from 'vitest';
import { DESKTOP, type Tab } from './tab';

const LOOKS = [
  { look: 'light', colorScheme: 'light', size: DESKTOP },
  // Only the colours differ.
  {
    look: 'dark',
    colorScheme: 'dark',
    size: DESKTOP,
    only: ['color-contrast', 'link-in-text-block'],
  },
  { look: 'phone', colorScheme: 'light', size: { width: 390, height: 800 } },
] as const;

/** Runs in the page. */
async function faultsOf(runOnly: string[] | undefined): Promise<string[]> {
  const frame = () => new Promise((resolve) => requestAnimationFrame(resolve));
  // The observers of sizes run after the first frame.
  await frame().then(frame);
  const checker = (window as unknown as { axe: typeof axe }).axe;
  const { violations } = await checker.run({
    ...(runOnly && { runOnly }),
    preload: false,
    resultTypes: ['violations'],
  });
  const faults = violations.flatMap(({ id, nodes }) =>
    nodes.map((node) => `${id}: ${node.html.slice(0, 160)} ${node.failureSummary}`),
  );
  const { scrollWidth, clientWidth } = document.documentElement;
  return scrollWidth > clientWidth ? [...faults, `the page is ${scrollWidth} px wide`] : faults;
}

export async function inspect(tab: Tab, name: string): Promise<void> {
  const { page } = tab;
  await expect.poll(() => page.getByText(/^(Loading|Searching|Connecting)…$/).count()).toBe(0);
  await page.evaluate(`${axe.source}; undefined`);
  for (const one of LOOKS) {
    await page.emulateMedia({ colorScheme: one.colorScheme });
    await page.setViewportSize(one.size);
    await page.locator(`html[data-theme=${one.colorScheme}]`).waitFor({ state: 'attached' });
    const faults = await page.evaluate(faultsOf, 'only' in one ? [...one.only] : undefined);
    expect.soft(faults, `${name}, ${one.look}`).toEqual([]);
    await tab.screenshot(`${name} ${one.look}`);
  }
  await page.setViewportSize(DESKTOP);
}
