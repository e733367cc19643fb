import type { ComponentType, VNode } from 'preact';
import { useCallback, useEffect, useMemo, useRef, useState } from 'preact/hooks';
import { summaryPaths } from '@quarry/summaries';
import type { SessionSummary } from '@quarry/summaries';
import { ApiError, tokenIn } from './api-client.ts';
import type { ApiClient, TokenStorage } from './api-client.ts';
import { AuditSection } from './audit-section.tsx';
import type { PageClock } from './browser-clock.ts';
import { DownloadsSection } from './downloads-section.tsx';
import { formatTime } from './format.ts';
import { HostsSection } from './hosts-section.tsx';
import { ImagesSection } from './images-section.tsx';
import { LimitsSection } from './limits-section.tsx';
import { OverviewSection } from './overview-section.tsx';
import { PageProvider, usePage, useQuery } from './page.tsx';
import type { PageContext, Query } from './page.tsx';
import { ShelvedSection } from './shelved-section.tsx';

interface Section {
  readonly name: string;
  readonly title: string;
  readonly show: ComponentType;
}

const SECTIONS: readonly Section[] = [
  { name: 'overview', title: 'Overview', show: OverviewSection },
  { name: 'hosts', title: 'Hosts', show: HostsSection },
  { name: 'images', title: 'Images', show: ImagesSection },
  { name: 'shelved', title: 'Shelved', show: ShelvedSection },
  { name: 'downloads', title: 'Downloads', show: DownloadsSection },
  { name: 'limits', title: 'Limits', show: LimitsSection },
  { name: 'audit', title: 'Audit', show: AuditSection },
];

const SESSION_EVERY_MS = 3000;
const SIGN_OUT_TIMEOUT_MS = 5000;

export function App(props: { client: ApiClient; clock: PageClock; token: TokenStorage }): VNode {
  const { token, client, clock } = props;
  const [refusal, setRefusal] = useState<string | undefined>(undefined);
  const [visit, setVisit] = useState(0);
  const onError = useCallback((error: ApiError): void => {
    if (error.kind === 'unauthorized') setRefusal((shown) => shown ?? error.message);
  }, []);
  const context = useMemo<PageContext>(() => ({ client, clock, session: undefined, onError }), [client, clock, visit]);
  const signIn = (given: string): void => {
    token.set(given);
    setRefusal(undefined);
    setVisit(visit + 1);
  };
  const signOut = async (): Promise<void> => {
    const warning = await endSession(client, clock);
    token.set('');
    setRefusal(warning);
  };
  if (refusal !== undefined) return <SignIn refusal={refusal} onSignIn={signIn} />;
  return (
    <PageProvider value={context}>
      <SignedIn key={visit} onSignOut={token.get() === '' ? undefined : () => void signOut()} />
    </PageProvider>
  );
}

/** Revokes the token on the daemon. Resolves to a warning if it may still be valid, and otherwise to an empty string. */
async function endSession(client: ApiClient, clock: PageClock): Promise<string> {
  const timeout = new AbortController();
  const cancel = clock.after(SIGN_OUT_TIMEOUT_MS, () => timeout.abort());
  try {
    await client.post('/v1/console/sign-out', {}, timeout.signal);
    return '';
  } catch (error) {
    if (error instanceof ApiError && error.kind === 'unauthorized') return '';
    return 'This tab is signed out, but the daemon did not confirm it. The URL may work until it expires or the daemon restarts.';
  } finally {
    cancel();
  }
}

function SignedIn({ onSignOut }: { onSignOut: (() => void) | undefined }): VNode {
  const outer = usePage();
  const query = useQuery<SessionSummary>(summaryPaths.session, SESSION_EVERY_MS);
  const section = useSection();
  const context = useMemo<PageContext>(() => ({ ...outer, session: query.value }), [outer, query.value]);
  const main = useRef<HTMLElement>(null);
  useEffect(() => {
    if (document.title !== 'Quarry') main.current?.focus();
    document.title = `${section.title} · Quarry`;
  }, [section.name]);
  const Show = section.show;
  return (
    <PageProvider value={context}>
      <header>
        <h1>Quarry</h1>
        <nav aria-label="Sections">
          {SECTIONS.map(({ name, title }) => (
            <a key={name} href={`#/${name}`} aria-current={name === section.name ? 'page' : undefined}>
              {title}
            </a>
          ))}
        </nav>
        <Session query={query} />
        {onSignOut && (
          <button type="button" onClick={onSignOut}>
            Sign out
          </button>
        )}
      </header>
      <main ref={main} tabIndex={-1} aria-labelledby="section-title">
        <h2 id="section-title" class={section.name === 'overview' ? 'unseen' : undefined}>
          {section.title}
        </h2>
        {query.error?.kind === 'gone' && (
          <p class="notice error" role="alert">
            If the daemon has restarted, this session has ended: run <code>quarry console</code> again on{' '}
            {query.value?.host ?? 'its host'}, and open the new URL. Otherwise, check that the daemon and your SSH
            tunnel are running.
          </p>
        )}
        <Show key={section.name} />
      </main>
    </PageProvider>
  );
}

function useSection(): Section {
  const [hash, setHash] = useState(location.hash);
  useEffect(() => {
    const changed = (): void => setHash(location.hash);
    addEventListener('hashchange', changed);
    return () => removeEventListener('hashchange', changed);
  }, []);
  return SECTIONS.find(({ name }) => hash === `#/${name}`) ?? (SECTIONS[0] as Section);
}

function statusText({ value, error, atMs }: Query<SessionSummary>): string {
  if (error) return `${sentenceOf(error)}${atMs === undefined ? '' : ` Data from ${formatTime(atMs)}.`}`;
  if (!value) return 'connecting …';
  return `live · ${value.caller} · ${value.mayControl ? 'can make changes' : 'read only'}`;
}

/** Shows which daemon the console is connected to, and whether it is still responding. */
function Session({ query }: { query: Query<SessionSummary> }): VNode {
  const { value, error, refresh } = query;
  return (
    <>
      {value && (
        <p title={value.self}>
          {value.role} {value.host}
          {value.zone !== '' && ` in ${value.zone}`} · {value.version}
        </p>
      )}
      <p role="status" class={error ? 'failed' : 'quiet'}>
        {statusText(query)}
      </p>
      {error && (
        <button type="button" onClick={refresh}>
          Retry now
        </button>
      )}
    </>
  );
}

function sentenceOf({ kind, message }: ApiError): string {
  return kind === 'gone' ? 'No response.' : `${message}.`;
}

function SignIn({ refusal, onSignIn }: { refusal: string; onSignIn: (token: string) => void }): VNode {
  const [text, setText] = useState('');
  const [mistake, setMistake] = useState<string>();
  const alert = mistake ?? refusal;
  const field = useRef<HTMLInputElement>(null);
  useEffect(() => field.current?.focus(), []);
  return (
    <main class="sign-in">
      <h1>Quarry</h1>
      <form
        class="card"
        onSubmit={(event) => {
          event.preventDefault();
          const token = tokenIn(text);
          if (token === undefined)
            setMistake('This text contains no token. Paste the entire URL, including "#token=…".');
          else onSignIn(token);
        }}
      >
        {alert !== '' && (
          <p class="notice error" role="alert">
            {alert}
          </p>
        )}
        <label for="token">Token or URL</label>
        <input
          id="token"
          ref={field}
          type="password"
          autoComplete="off"
          value={text}
          onInput={(event) => setText(event.currentTarget.value)}
        />
        <button type="submit">Open the console</button>
        <p class="quiet">
          Run <code>quarry console</code> on the host, and open the URL that it prints or paste it here. Run it again
          after signing out or after the daemon restarts. The browser stores the token until this tab is closed.
        </p>
      </form>
    </main>
  );
}
