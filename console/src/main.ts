import { mount } from 'svelte';
import { sessionKey } from './lib/api';
import { live } from './lib/session.svelte';
import App from './shell/App.svelte';
import './tokens.css';
import './base.css';

if (sessionKey() !== null && location.pathname !== '/console/sign-in') live.prepare();
mount(App, { target: document.body });
