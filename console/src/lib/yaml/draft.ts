// Hands a manifest from another page to /apply. It may hold secrets, so it stays out of the address.

let draft: string | undefined;

export function keepDraft(text: string): void {
  draft = text;
}

export function takeDraft(): string | undefined {
  const text = draft;
  draft = undefined;
  return text;
}
