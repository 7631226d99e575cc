// xterm.js on an exec session. This module loads with the first shell.

import { FitAddon } from '@xterm/addon-fit';
import { Terminal } from '@xterm/xterm';
import '@xterm/xterm/css/xterm.css';
import { Session, socketFor, type Ending, type Exec } from '../../lib/pods/exec';
import { theme } from '../../lib/theme.svelte';

/** A browser cannot slow a WebSocket down, so output beyond this backlog is skipped. */
const BACKLOG_BYTES_MAX = 4 * 2 ** 20;

export function openTerminal(
  parent: HTMLElement,
  exec: Exec,
  on: { open(): void; end(ending: Ending): void },
) {
  const terminal = new Terminal({
    fontFamily: theme.token('--mono'),
    fontSize: 13,
    scrollback: 10_000,
    minimumContrastRatio: 4.5,
    // A container's output opens no page.
    linkHandler: { activate: () => undefined },
  });
  const fit = new FitAddon();
  terminal.loadAddon(fit);
  terminal.open(parent);
  fit.fit();

  let [backlog, skipped] = [0, 0];
  const session = new Session(socketFor(exec), {
    open() {
      session.resize(terminal.cols, terminal.rows);
      terminal.focus();
      on.open();
    },
    stdout(bytes) {
      if (skipped > 0 || backlog > BACKLOG_BYTES_MAX) {
        skipped += bytes.length;
        return;
      }
      backlog += bytes.length;
      terminal.write(bytes, () => {
        backlog -= bytes.length;
        if (backlog > 0 || skipped === 0) return;
        terminal.write(`\r\n[${skipped} bytes came too fast, and were skipped]\r\n`);
        skipped = 0;
      });
    },
    end(ending) {
      terminal.options.disableStdin = true;
      on.end(ending);
    },
  });
  terminal.onData((text) => session.write(text));
  terminal.onBinary((text) => session.write(Uint8Array.from(text, (one) => one.charCodeAt(0))));
  terminal.onResize(({ cols, rows }) => session.resize(cols, rows));
  terminal.attachCustomKeyEventHandler(({ key, shiftKey, ctrlKey }) => {
    const isCopy = ctrlKey && key === 'c' && terminal.hasSelection();
    return !isCopy && !(shiftKey && key === 'Tab');
  });
  const observer = new ResizeObserver(() => fit.fit());
  observer.observe(parent);

  return {
    /** It is reactive: call it in an effect. */
    style(isForScreenReader: boolean) {
      const [background, foreground] = [theme.token('--bg'), theme.token('--text')];
      const selectionBackground = `${theme.token('--accent')}55`;
      terminal.options.theme = {
        background,
        foreground,
        cursor: foreground,
        cursorAccent: background,
        selectionBackground,
      };
      terminal.options.screenReaderMode = isForScreenReader;
    },
    close() {
      observer.disconnect();
      session.close();
      terminal.dispose();
    },
  };
}
