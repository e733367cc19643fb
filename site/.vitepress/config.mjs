import { readFileSync } from 'node:fs';
import { contentsOf, slugify } from '../../tools/site/links.ts';

/** Ranks the manual above other pages, such as the format specifications, in search results. */
const boostDocument = (id) => (id.startsWith('/docs/') ? 1 : 0.3);

/** Escapes `{{ ... }}`, which Vue would otherwise evaluate as a template expression. */
function escapeBraces({ renderer: { rules } }) {
  for (const name of ['text', 'code_inline', 'code_block']) {
    const render = rules[name];
    rules[name] = (...args) => render(...args).replaceAll('{{', '&#123;&#123;');
  }
}

/** Renders plain text as one text node. The highlighter adds two elements per line, which Vue then has to compile. */
function skipHighlighting({ renderer: { rules }, utils: { escapeHtml } }) {
  const render = rules.fence;
  rules.fence = (tokens, index, ...args) => {
    const { info, content } = tokens[index];
    if (info !== 'text') return render(tokens, index, ...args);
    const code = `<pre class="vp-code" tabindex="0" v-pre><code>${escapeHtml(content)}</code></pre>`;
    return `<div class="language-text"><button title="Copy Code" class="copy"></button>${code}</div>\n`;
  };
}

function configureMarkdown(markdown) {
  escapeBraces(markdown);
  skipHighlighting(markdown);
}

/** The server bundle only renders the pages and is then deleted, so optimizing it would waste time. */
const skipServerTreeShaking = {
  name: 'skip server tree shaking',
  config: ({ build }) => (build?.ssr ? { build: { rollupOptions: { treeshake: false } } } : undefined),
};

export default {
  title: 'Quarry',
  description: 'Quarry documentation',
  srcDir: 'dist/pages',
  outDir: 'dist/html',
  cacheDir: 'dist/cache',
  head: [['link', { rel: 'icon', href: 'data:,' }]],
  metaChunk: true,
  ignoreDeadLinks: 'localhostLinks',
  // The diagrams follow the system color scheme, so the site must follow it too.
  appearance: 'force-auto',
  // Treat `<peer id>` and `{host}` as text instead of as an HTML element and Markdown attributes.
  markdown: { html: false, attrs: { disable: true }, anchor: { slugify }, config: configureMarkdown },
  vite: { plugins: [skipServerTreeShaking] },
  themeConfig: {
    sidebar: contentsOf(readFileSync('dist/pages/index.md', 'utf8')),
    outline: [2, 3],
    search: {
      provider: 'local',
      options: { detailedView: true, miniSearch: { searchOptions: { boostDocument } } },
    },
  },
};
