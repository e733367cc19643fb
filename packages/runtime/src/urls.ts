/** Why a text cannot be the base URL of an HTTP API, which is logged and has request paths appended to it. */
type UrlProblem = 'syntax' | 'scheme' | 'credentials' | 'query';

/** @throws the error that `refuse` returns */
export function parseBaseUrl(text: string, refuse: (problem: UrlProblem) => Error): URL {
  const url = URL.parse(text);
  if (!url) throw refuse('syntax');
  if (url.protocol !== 'http:' && url.protocol !== 'https:') throw refuse('scheme');
  if (url.username !== '' || url.password !== '') throw refuse('credentials');
  if (url.search !== '' || url.hash !== '') throw refuse('query');
  return url;
}

/** Returns the host name, or the IP address without the brackets that surround an IPv6 address in a URL. */
export function hostOfUrl(url: URL): string {
  return url.hostname.replace(/^\[|\]$/g, '');
}
