export interface Choice {
  /** Unique in its list. */
  id: string;
  label: string;
  hint: string;
  /** Further words that find it. */
  aliases?: string[];
  pick: () => void;
}

/** The choices that have all words of `text`. Exact names come first, then those that begin with the text. */
export function matching(choices: Choice[], text: string): Choice[] {
  const wanted = text.trim().toLowerCase();
  const names = ({ label, aliases = [] }: Choice) =>
    [label, ...aliases].map((name) => name.toLowerCase());
  const rank = (choice: Choice) =>
    names(choice).includes(wanted)
      ? 0
      : names(choice).some((name) => name.startsWith(wanted))
        ? 1
        : 2;
  return choices
    .filter((choice) => wanted.split(/\s+/).every((word) => names(choice).join(' ').includes(word)))
    .sort((a, b) => rank(a) - rank(b));
}
