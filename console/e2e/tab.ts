// A tab of Chromium. A test fails if its page throws, violates the content security policy or asks another host.

import { join } from 'node:path';
import { chromium, type Browser, type Locator, type Page } from 'playwright-core';
import { afterAll, afterEach, beforeAll, expect } from 'vitest';
import { consoleUrl, newLink, tenantToken } from './cluster';

export const DESKTOP = { width: 1280, height: 800 };
const VIOLATION = 'CSP violation:';

export class Tab {
  #page?: Page;
  #faults: string[] = [];

  /** Gives the tests of the current suite one tab, in a browser of their own. */
  constructor(signIn?: 'link' | 'token') {
    let browser: Browser | undefined;
    beforeAll(async () => {
      browser = await chromium.launch({
        executablePath: process.env.CHROMIUM ?? '/usr/bin/chromium',
        args: [
          '--no-proxy-server',
          `--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE ${consoleUrl().hostname}`,
        ],
      });
      await this.#open(browser);
      if (signIn === 'link') await this.signInByLink(await newLink());
      if (signIn === 'token') await this.signInByToken(await tenantToken());
    });
    afterEach(async ({ task }) => {
      if (task.result?.state === 'fail') {
        console.log(`${this.page.url()}\n${await this.page.locator('body').innerText()}`);
        await this.screenshot(`failed ${task.suite?.name ?? ''} ${task.name}`);
      }
      expect(this.#faults.splice(0)).toEqual([]);
    });
    afterAll(() => browser?.close());
  }

  async #open(browser: Browser): Promise<void> {
    const context = await browser.newContext({
      ignoreHTTPSErrors: true,
      viewport: DESKTOP,
      reducedMotion: 'reduce',
    });
    context.setDefaultTimeout(30_000);
    await context.addInitScript((prefix) => {
      addEventListener('securitypolicyviolation', (event) =>
        console.error(prefix, event.violatedDirective, event.blockedURI),
      );
    }, VIOLATION);
    const page = (this.#page = await context.newPage());
    const checkHost = (address: string) => {
      if (/^(http|ws)/.test(address) && new URL(address).host !== consoleUrl().host)
        this.#faults.push(`request to ${address}`);
    };
    page.on('request', (request) => checkHost(request.url()));
    page.on('websocket', (socket) => checkHost(socket.url()));
    page.on('pageerror', (error) => this.#faults.push(error.stack ?? error.message));
    page.on('console', (message) => {
      // Chromium also logs every refusal, which the pages expect and show.
      const isNetwork = /^(Failed to load resource|WebSocket )/.test(message.text());
      if (message.type() === 'error' && !isNetwork) this.#faults.push(message.text());
    });
    page.on('dialog', (dialog) => {
      if (dialog.type() === 'confirm') return void dialog.dismiss();
      if (dialog.type() !== 'beforeunload') this.#faults.push(`dialog: ${dialog.message()}`);
      void dialog.accept();
    });
  }

  get page(): Page {
    if (!this.#page) throw new Error('The browser has not started.');
    return this.#page;
  }

  get main(): Locator {
    return this.page.getByRole('main');
  }

  get dialog(): Locator {
    return this.page.getByRole('dialog');
  }

  button(name: string, within = this.main): Locator {
    return within.getByRole('button', { name, exact: true });
  }

  link(name: string, within = this.main): Locator {
    return within.getByRole('link', { name, exact: true });
  }

  async go(path: string): Promise<void> {
    await this.page.goto(consoleUrl(path).href);
  }

  async choose(tab: string): Promise<void> {
    await this.link(tab, this.page.getByRole('navigation', { name: 'Tabs' })).click();
  }

  async sees(text: string | RegExp, within = this.main): Promise<void> {
    await expect.poll(() => within.textContent()).toMatch(text);
  }

  async seesTitle(name: string): Promise<void> {
    await this.page.getByRole('heading', { level: 1, name, exact: true }).waitFor();
  }

  async signInByLink(link: string): Promise<void> {
    await this.page.goto(link, { waitUntil: 'commit' });
    await this.button('Use this link').click();
    await this.page.getByRole('navigation', { name: 'Main' }).waitFor();
  }

  async signInByToken(token: string, path = '/'): Promise<void> {
    await this.go(path);
    await this.page.getByLabel('Or paste a token').fill(token);
    await this.button('Sign in').click();
    await this.page.getByRole('navigation', { name: 'Main' }).waitFor();
  }

  /** Saves a picture if CONSOLE_SCREENSHOTS names a folder. */
  async screenshot(name: string): Promise<void> {
    const folder = process.env.CONSOLE_SCREENSHOTS;
    if (!folder) return;
    const path = join(folder, `${name.trim().replace(/\W+/g, '-')}.png`);
    await this.page.screenshot({ path, fullPage: true, caret: 'initial' });
  }
}
