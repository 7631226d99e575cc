// A line's level, in the formats of the usual loggers.

import { LEVEL_KEYS } from './json';

/** From the least to the most severe. */
export const LEVELS = ['debug', 'info', 'warning', 'error'] as const;
export type Level = (typeof LEVELS)[number];

/** A logger writes the level before the message, so a word further on is the message's own. */
const HEAD_CHARACTERS = 160;

const WORDS: Record<Level, string> = {
  debug: 'trace trc trce debug dbg dbug verbose fine d',
  info: 'info inf information notice note log i',
  warning: 'warn wrn warning w',
  error:
    'error err eror fail severe fatal ftl crit critical alert emerg emergency panic dpanic e f',
};
const BY_WORD = new Map(
  LEVELS.flatMap((level) => WORDS[level].split(' ').map((word) => [word, level] as const)),
);

const PATTERNS = new RegExp(
  [
    // klog
    /^([IWEF])\d{4} /,
    // logfmt
    /\b(?:level|lvl|severity)="?([A-Za-z]+)/,
    // nginx, Apache, MySQL
    /\[(?:\w+:)?([A-Za-z]{3,})\s*\]/,
    // .NET, Go's panics, compilers
    /^([A-Za-z]{3,}): /,
    // zap
    /\t([a-z]{4,})\t/,
    // Logback, Python, PostgreSQL, tracing and most others
    /(?<![\w/=.-])([A-Z]{3,})(?![\w/=-])/,
  ]
    .map(({ source }) => source)
    .join('|'),
  'g',
);

/** `text` has no colours. */
export function levelOfText(text: string): Level | undefined {
  for (const [, ...words] of text.slice(0, HEAD_CHARACTERS).matchAll(PATTERNS)) {
    const level = BY_WORD.get(words.join('').toLowerCase());
    if (level) return level;
  }
  return text.startsWith('Traceback (most recent') ? 'error' : undefined;
}

export function levelOfObject(object: Record<string, unknown>): Level | undefined {
  const value = LEVEL_KEYS.map((key) => object[key]).find((one) => one !== undefined);
  if (typeof value === 'string') return BY_WORD.get(value.toLowerCase());
  // pino and bunyan count from 10 to 60. Other numbers follow scales that contradict each other.
  if (typeof value !== 'number' || value < 10 || value > 60) return undefined;
  return LEVELS[Math.min(3, Math.max(0, Math.floor(value / 10) - 2))];
}

/** Whether it goes on with the previous line, as those of a stack trace do. */
export function isSequel(text: string): boolean {
  return /^(\s|$|Caused by: |goroutine \d|[\w.$]+(Error|Exception)\b|[\w./*()-]+\(.*\)$)/.test(
    text.slice(0, HEAD_CHARACTERS),
  );
}
