const SHOWN_MS = 5000;

export const toasted = $state({ text: '' });
let timer: ReturnType<typeof setTimeout> | undefined;

/** Confirms an action in a corner of the page. */
export function toast(text: string): void {
  toasted.text = text;
  clearTimeout(timer);
  timer = setTimeout(() => (toasted.text = ''), SHOWN_MS);
}
