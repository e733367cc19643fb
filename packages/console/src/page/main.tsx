import { render } from 'preact';
import { createApiClient, createTokenStorage, tokenIn } from './api-client.ts';
import { App } from './app.tsx';
import { browserClock } from './browser-clock.ts';

const token = createTokenStorage({ location, history, storage: sessionStorage });
// Browsers do not reload a page when only the URL fragment changes, so reload explicitly to pick up a new token.
addEventListener('hashchange', () => tokenIn(location.hash) !== undefined && location.reload());
const client = createApiClient({ fetch: (...what) => fetch(...what), token: token.get });
const page = document.getElementById('page');
if (page) {
  page.replaceChildren();
  render(<App client={client} clock={browserClock} token={token} />, page);
}
