// The browser's side of `cargo xtask bench console`: node pods.mjs LINK CHROMIUM
// It prints one line of JSON after the first load, and another when its input ends.

import { Buffer } from 'node:buffer';
import { readFileSync } from 'node:fs';
import process from 'node:process';
import { setTimeout as sleep } from 'node:timers/promises';
import { URL } from 'node:url';
import { chromium } from 'playwright-core';

const [link, executablePath] = process.argv.slice(2);
const REST_MS = 5000;
const SAMPLE_MS = 500;

/** Runs in the page: notes the first frame that shows each pod. */
function notePods() {
  const { document, MutationObserver, requestAnimationFrame } = globalThis;
  const seenMs = (globalThis.seenMs = {});
  // It reads only what has changed, because its own garbage counts as the tab's memory.
  new MutationObserver((changes) => {
    const links = [];
    for (const change of changes) {
      // A new pod gets a new row, or takes over another's.
      if (change.type === 'characterData') links.push(change.target.parentElement);
      else
        for (const node of change.addedNodes) links.push(...(node.querySelectorAll?.('a') ?? []));
    }
    if (links.length === 0) return;
    requestAnimationFrame(() => {
      for (const link of links)
        if (link?.isConnected && link.matches('a.name')) seenMs[link.textContent] ??= Date.now();
    });
  }).observe(document, { childList: true, subtree: true, characterData: true });
}

/** The anonymous memory of the largest renderer. Its other pages are Chromium's code, which all tabs share. */
async function privateBytes(session) {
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
  await signIn.getByRole('button', { name: 'Use this link' }).click();
  await signIn.waitForURL((url) => !url.pathname.endsWith('/sign-in'));
  await signIn.close();
  // Chromium has just started, and the member is still reading the lists of the overview.
  await sleep(REST_MS);

  const page = await context.newPage();
  const tab = await context.newCDPSession(page);
  let bytes = 0;
  tab.on('Network.loadingFinished', ({ encodedDataLength }) => {
    bytes += encodedDataLength;
  });
  tab.on('Network.webSocketFrameReceived', ({ response }) => {
    bytes += Buffer.byteLength(response.payloadData, response.opcode === 1 ? 'utf8' : 'base64');
  });
  // The tab must keep no copies of responses for the debugger.
  await tab.send('Network.enable', { maxTotalBufferSize: 0, maxResourceBufferSize: 0 });
  await tab.send('Network.clearBrowserCache');
  await page.addInitScript(notePods);
  await page.goto(new URL('/console/pods', link).href, { waitUntil: 'commit' });
  // Playwright's own waits would load its large script into the tab.
  while (!(await page.evaluate(() => Object.keys(globalThis.seenMs).length))) await sleep(200);
  const ms = await page.evaluate(
    () => Math.min(...Object.values(globalThis.seenMs)) - globalThis.performance.timeOrigin,
  );
  print({ bytes, ms });

  bytes = 0;
  const session = await browser.newBrowserCDPSession();
  // The memory rises and falls with the garbage, so its peak counts.
  let peakBytes = 0;
  process.stdin.resume();
  while (!process.stdin.readableEnded) {
    await sleep(SAMPLE_MS);
    peakBytes = Math.max(peakBytes, await privateBytes(session));
  }
  const figures = {
    receivedBytes: bytes,
    privateBytes: peakBytes,
    heapBytes: (await tab.send('Runtime.getHeapUsage')).totalSize,
    seenMs: await page.evaluate(() => globalThis.seenMs),
  };
  await tab.send('HeapProfiler.collectGarbage');
  // Chromium returns freed pages in the background.
  await sleep(REST_MS);
  print({ ...figures, collectedBytes: await privateBytes(session) });
} finally {
  await browser.close();
}
