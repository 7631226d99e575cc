import { MediaQuery } from 'svelte/reactivity';

const ITEM = 'fairlead.theme';
const system = new MediaQuery('prefers-color-scheme: dark');

class Theme {
  #chosen = $state(localStorage.getItem(ITEM));
  readonly isDark = $derived(this.#chosen ? this.#chosen === 'dark' : system.current);

  /** A switch to the system's theme follows the system again. */
  toggle(): void {
    const wantsDark = !this.isDark;
    this.#chosen = wantsDark === system.current ? null : wantsDark ? 'dark' : 'light';
    if (this.#chosen) localStorage.setItem(ITEM, this.#chosen);
    else localStorage.removeItem(ITEM);
  }

  /** The value of a token such as `--accent`, for a canvas. It is reactive. */
  token(name: string): string {
    this.apply();
    return getComputedStyle(document.documentElement).getPropertyValue(name);
  }

  apply(): void {
    document.documentElement.dataset.theme = this.isDark ? 'dark' : 'light';
  }
}

export const theme = new Theme();
