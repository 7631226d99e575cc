// The signed-in user, and the tab's live lists.

import { responses, api, asFailure, keepSessionKey } from './api';
import { Live, browser } from './live';

const PATH = '/console/api/session';

export interface User {
  username: string;
  groups?: string[];
}

export type Proof =
  { link: string } | { token: string } | { oidc: { code: string; verifier: string } };

export const live = new Live(browser());

class Session {
  /** Undefined until the server has answered; null if nobody is signed in. */
  user = $state.raw<User | null>();
  /** Whether a session ended while the page was open. */
  hasExpired = $state(false);

  async resume(): Promise<void> {
    try {
      this.user = (await api.get<{ user: User }>(PATH)).user;
    } catch (error) {
      const failure = asFailure(error);
      if (failure.code === 401 || failure.code === 403) this.user = null;
      else throw failure;
    }
  }

  /** The user that a link would sign in. The link stays valid. */
  async userOf(link: string): Promise<User> {
    return (await api.post<{ user: User }>(PATH, { link }, { query: { dryRun: 'All' } })).user;
  }

  /** The caller then loads a page anew, so that nothing of the previous user remains in the tab. */
  async signIn(proof: Proof): Promise<void> {
    keepSessionKey((await api.post<{ key: string }>(PATH, proof)).key);
  }

  async signOut(): Promise<void> {
    await api.delete(PATH);
    keepSessionKey(null);
    location.assign('/console/sign-in');
  }

  end(): void {
    if (this.user) this.hasExpired = true;
    this.user = null;
  }
}

export const session = new Session();

responses.addEventListener('refused', () => session.end());
live.connection.subscribe((connection) => {
  if (connection === 'signed-out') session.end();
});
