// The browser's side of `cargo xtask bench console`: node pods.mjs LINK CHROMIUM
// It prints one line of JSON after the first load, and another when its input ends.

import { Buffer } from 'node:buffer';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import process from 'node:process';
import { URL } from 'node:url';
import { chromium } from 'playwright-core';

const [link, executablePath] = process.argv.slice(2);

/** Runs in the page: notes the first frame that shows each pod. */
function notePods() {
  const { document, MutationObserver, NodeFilter, requestAnimationFrame } = globalThis;
  const seenMs = (globalThis.seenMs = {});
  let isScheduled = false;
  const look = () => {
    isScheduled = false;
    for (const row of document.querySelectorAll('[role=row]')) {
      const texts = document.createTreeWalker(row, NodeFilter.SHOW_TEXT);
      while (texts.nextNode()) {
        const name = /\bpod-\d+\b/.exec(texts.currentNode.data)?.[0];
        if (name) seenMs[name] ??= Date.now();
      }
    }
  };
  new MutationObserver(() => {
    if (!isScheduled) requestAnimationFrame(look);
    isScheduled = true;
  }).observe(document, { childList: true, characterData: true, subtree: true });
}

/** The anonymous memory of the largest renderer. Its other pages are Chromium's code, which all tabs share. */
async function privateBytes(browser) {
  const session = await browser.newBrowserCDPSession();
  const { processInfo } = await session.send('SystemInfo.getProcessInfo');
  const sizes = processInfo
    .filter(({ type }) => type === 'renderer')
    .map(({ id }) => /RssAnon:\s+(\d+)/.exec(readFileSync(`/proc/${id}/status`, 'utf8'))[1] * 1024);
  return Math.max(...sizes);
}

function print(figures) {
  process.stdout.write(`${JSON.stringify(figures)}\n`);
}

const browser = await chromium.launch({ executablePath });
try {
  const viewport = { width: 1440, height: 900 };
  const context = await browser.newContext({ ignoreHTTPSErrors: true, viewport });
  const signIn = await context.newPage();
  await signIn.goto(link);
  await signIn.waitForURL((url) => !url.pathname.endsWith('/sign-in'));
  await signIn.close();

  const page = await context.newPage();
  const tab = await context.newCDPSession(page);
  let bytes = 0;
  tab.on('Network.loadingFinished', ({ encodedDataLength }) => {
    bytes += encodedDataLength;
  });
  tab.on('Network.webSocketFrameReceived', ({ response }) => {
    bytes += Buffer.byteLength(response.payloadData, response.opcode === 1 ? 'utf8' : 'base64');
  });
  await tab.send('Network.enable');
  await tab.send('Network.clearBrowserCache');
  await page.addInitScript(notePods);
  await page.goto(new URL('/console/pods', link).href, { waitUntil: 'commit' });
  // Playwright's `waitForFunction` needs eval, which the content security policy forbids.
  await page
    .locator('[role=row]', { hasText: /pod-\d/ })
    .first()
    .waitFor();
  const ms = await page.evaluate(async () => {
    await new Promise((resolve) => globalThis.requestAnimationFrame(resolve));
    return Math.min(...Object.values(globalThis.seenMs)) - globalThis.performance.timeOrigin;
  });
  print({ bytes, ms });

  bytes = 0;
  await once(process.stdin.resume(), 'end');
  print({
    receivedBytes: bytes,
    privateBytes: await privateBytes(browser),
    heapBytes: (await tab.send('Runtime.getHeapUsage')).totalSize,
    seenMs: await page.evaluate(() => globalThis.seenMs),
  });
} finally {
  await browser.close();
}
