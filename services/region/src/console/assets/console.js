// Adds live updates and other conveniences to the console. Without JavaScript, the pages work but must be reloaded.
'use strict';

const main = document.querySelector('main');

/**
 * A lookup's fields live in the URL fragment, which no server or log sees. The page posts them itself, so that a link, a reload and
 * Back all work without the browser submitting a form again.
 */
function lookups() {
  document.addEventListener('submit', (event) => {
    const form = event.target;
    if (!form.matches('[data-lookup]')) return;
    event.preventDefault();
    const fields = new URLSearchParams([...new FormData(form)].filter(([name, value]) => name !== 'proof' && value !== ''));
    const target = new URL(`${form.getAttribute('action')}#${fields}`, location.href);
    if (target.href !== location.href) location.assign(target);
    else {
      history.replaceState(null, '');
      location.reload();
    }
  });
  window.addEventListener('hashchange', () => {
    if (!['/console/key', '/console/machines'].includes(location.pathname)) return;
    // The previous key's buttons must not stay usable under the new address.
    main.hidden = true;
    location.reload();
  });
}

/** Replaces the search form with the lookup that the URL fragment describes. */
async function showLookup() {
  const form = document.querySelector('form[data-from-link]');
  const wanted = new URLSearchParams(location.hash.slice(1));
  if (!form || !(wanted.has('key') || wanted.has('entity'))) return;
  const body = new URLSearchParams([...wanted].filter(([name]) => name !== 'proof' && form.elements.namedItem(name)));
  body.set('proof', form.elements.proof.value);
  const status = Object.assign(document.createElement('p'), { textContent: 'Looking up…' });
  main.replaceChildren(status);
  try {
    const response = await fetch(form.getAttribute('action'), { method: 'POST', body });
    if (response.status === 401) return location.reload();
    const page = new DOMParser().parseFromString(await response.text(), 'text/html');
    main.replaceChildren(...page.querySelector('main').childNodes);
  } catch {
    Object.assign(status, { className: 'notice bad', role: 'alert', textContent: 'The lookup failed. Reload the page to try again.' });
  }
}

/** Turns the response to an action into an ordinary page, and stores its outcome, which a reload and Back then show again. */
function rememberOutcome() {
  const address = document.querySelector('[data-address]')?.dataset.address;
  const outcome = document.querySelector('[data-outcome]')?.outerHTML;
  if (address || outcome) history.replaceState({ outcome }, '', address ?? location.href);
  return Boolean(address || outcome);
}

function restoreOutcome() {
  if (!history.state?.outcome || document.body.matches('.bare')) return;
  const title = main.querySelector(':scope > h1');
  (title ?? main).insertAdjacentHTML(title ? 'afterend' : 'afterbegin', history.state.outcome);
}

/** Keeps the URL fragment during sign-in, so that a link to a key still works. */
function signIn() {
  const form = document.querySelector('form[data-keep-fragment]');
  if (form) {
    // Browsers omit the session cookie after a link from another site, but send it when this page navigates.
    if (form.dataset.reload) location.replace(form.dataset.reload + location.hash);
    // This page may be the response to a form, which a reload or Back must not submit again.
    else history.replaceState(history.state, '', form.elements.next.value + location.hash);
    form.action += location.hash;
    return;
  }
  const search = location.search.replace(/[?&](signed-in|again)$/, '');
  if (search !== location.search) history.replaceState(history.state, '', location.pathname + search + location.hash);
}

/** Keeps the fragment, which may hold a key, and shows an example that fits the selected state machine. */
function conveniences() {
  document.querySelector('.skip')?.addEventListener('click', (event) => {
    event.preventDefault();
    main.focus();
  });
  document.addEventListener('change', ({ target }) => {
    if (target.matches('#machine')) target.form.elements.entity.placeholder = target.selectedOptions[0].dataset.example;
  });
}

/** Calls `task` periodically while the page is visible and not paused, and immediately when it resumes. */
function pollWhileVisible(everyMs, task) {
  const pause = document.querySelector('[data-pause]');
  const isWanted = () => !document.hidden && document.querySelector('[data-paused]').hidden;
  let timer;
  const go = async () => {
    clearTimeout(timer);
    if (!isWanted()) return;
    await task();
    clearTimeout(timer);
    timer = setTimeout(go, everyMs);
  };
  document.addEventListener('visibilitychange', go);
  pause.addEventListener('click', () => setTimeout(go));
  timer = setTimeout(go, everyMs);
  return go;
}

async function fetchOk(path) {
  const response = await fetch(path, { signal: AbortSignal.timeout(5000) });
  if (response.status === 401) location.reload();
  if (!response.ok) throw new Error(`${path}: ${response.status}`);
  return response;
}

function overview() {
  const live = document.querySelector('[data-live]');
  if (!live) return;
  const stale = document.querySelector('[data-stale]');
  const pause = document.querySelector('[data-pause]');
  pause.hidden = false;
  const paused = document.querySelector('[data-paused]');
  let updatedAt = new Date();
  pause.addEventListener('click', () => {
    paused.hidden = !paused.hidden;
    paused.textContent = `Paused. The page shows the state at ${updatedAt.toISOString().slice(11, 19)} UTC.`;
    pause.textContent = paused.hidden ? 'Pause' : 'Resume';
  });
  pollWhileVisible(1000, async () => {
    try {
      const html = await (await fetchOk(live.dataset.live)).text();
      if (!paused.hidden) return;
      Idiomorph.morph(live, html, { morphStyle: 'innerHTML', callbacks: { beforeNodeMorphed: (node) => node.id !== 'hour' } });
      updatedAt = new Date();
      stale.hidden = true;
    } catch {
      stale.lastElementChild.textContent = ` It shows the state at ${updatedAt.toISOString().slice(11, 19)} UTC.`;
      stale.hidden = false;
    }
  });
  rateChart(live.dataset.topic);
}

/** Label formats by the seconds between two ticks. */
const TIME_LABELS = [[60, '{HH}:{mm}'], [1, '{HH}:{mm}:{ss}']];

/** A day has fewer steps, unless the clocks of the homes differ. */
const STEPS_MAX = 100;

function duplicateRate([first, duplicate] = [0, 0]) {
  return first + duplicate > 0 ? (100 * duplicate) / (first + duplicate) : null;
}

function legendText(counts) {
  const rate = duplicateRate(counts);
  if (rate === null) return 'no verdicts';
  const [first, duplicate] = counts;
  return `${rate.toFixed(1)}% (${duplicate.toLocaleString('en')} of ${(first + duplicate).toLocaleString('en')})`;
}

function rateChart(topic) {
  const section = document.querySelector('[data-hour]');
  const container = section.querySelector('div');
  const dashes = [[], [8, 4], [2, 4], [12, 4, 2, 4]];
  const filters = new URLSearchParams(location.search);
  let plot;
  let names = '';
  let period;
  // For each region, the first and duplicate verdicts of each plotted point.
  let counts = [];

  const draw = (labels, data) => {
    const style = getComputedStyle(document.documentElement);
    const colour = (name) => style.getPropertyValue(name).trim();
    const axis = { stroke: colour('--soft'), grid: { stroke: colour('--line'), width: 1 }, ticks: { show: false }, font: '12px system-ui' };
    const series = labels.map((label, n) => ({
      label,
      stroke: colour(`--line-${(n % 4) + 1}`),
      dash: dashes[n % dashes.length],
      width: 2,
      points: { show: true, size: 4 },
      // Without the pointer on the chart, the legend has the latest point.
      value: (_, __, ___, index) => legendText(counts[n].at(index ?? -1)),
    }));
    plot?.destroy();
    plot = new uPlot({
      width: container.clientWidth,
      height: 200,
      tzDate: (at) => uPlot.tzDate(new Date(at * 1000), 'Etc/UTC'),
      scales: { x: { range: (_, first, last) => [first, last] }, y: { range: [0, 100] } },
      axes: [{ ...axis, space: 80, values: TIME_LABELS }, { ...axis, size: 48, values: (_, rates) => rates.map((rate) => `${rate}%`) }],
      series: [{ label: 'Until', value: (chart, _, __, index) => `${new Date(chart.data[0].at(index ?? -1) * 1000).toISOString().slice(11, 16)} UTC` }, ...series],
    }, data, container);
  };

  const refresh = async (redraw) => {
    const requested = period;
    const response = await fetchOk(`${section.dataset.hour}?${new URLSearchParams({ topic, period })}`);
    const { regions: all, now_ms: now, step_ms: step } = await response.json();
    if (requested !== period) return;
    const regions = all.filter(({ name }) => !filters.get('region') || name === filters.get('region'));
    // No home has responded, or the deployment has had no requests for a day.
    section.hidden = step === 0 || !document.querySelector('.figures');
    if (section.hidden) return;
    const steps = regions.map((region) => new Map(region.counts));
    const last = now - (now % step);
    const first = Math.max(Math.min(last, ...steps.flatMap((region) => [...region.keys()])), last - STEPS_MAX * step);
    const starts = Array.from({ length: (last - first) / step + 1 }, (_, n) => first + n * step);
    // Each rate is plotted at the end of its step. The first is repeated at its start, so that one step already draws a line.
    const times = [first, ...starts.map((start) => Math.min(start + step, now))].map((ms) => ms / 1000);
    counts = steps.map((region) => [first, ...starts].map((start) => region.get(start)));
    const data = [times, ...counts.map((region) => region.map(duplicateRate))];
    const labels = regions.map((region) => (region.counts ? region.name : `${region.name} (unknown)`));
    if (plot && labels.join() === names && !redraw) plot.setData(data);
    else draw(labels, data);
    names = labels.join();
  };
  // An old chart would pass for a current one, so it is hidden until a refresh succeeds.
  const quietly = (redraw) => refresh(redraw).catch(() => { section.hidden = true; });

  const buttons = section.querySelectorAll('[data-period]');
  const show = (chosen) => {
    period = chosen;
    for (const button of buttons) button.setAttribute('aria-pressed', String(button.dataset.period === period));
    quietly();
  };
  for (const button of buttons) button.addEventListener('click', () => show(button.dataset.period));
  show(filters.get('period') || '1h');
  pollWhileVisible(10000, () => quietly());
  matchMedia('(prefers-color-scheme: dark)').addEventListener('change', () => quietly(true));
  new ResizeObserver(() => plot?.setSize({ width: container.clientWidth, height: 200 })).observe(container);
}

/** Adds "select all" and Shift-click to the list of claims, and shows on the button how many keys it would resolve. */
function selection() {
  const all = document.querySelector('[data-select-all]');
  if (!all) return;
  const boxes = [...document.querySelectorAll('input[name="claim"]')];
  const form = document.querySelector('#resolve');
  const button = form.querySelector('button');
  const shortcut = shortcutTo(form);
  const update = () => {
    const count = boxes.filter((box) => box.checked).length;
    all.checked = count === boxes.length;
    all.indeterminate = count > 0 && !all.checked;
    button.disabled = shortcut.disabled = count === 0;
    button.textContent = count === 0 ? 'Resolve selected keys' : `Resolve ${count.toLocaleString('en')} ${count === 1 ? 'key' : 'keys'}`;
    shortcut.textContent = `${button.textContent}…`;
  };
  all.hidden = false;
  all.addEventListener('change', () => boxes.forEach((box) => { box.checked = all.checked; }));
  selectRanges(boxes);
  all.closest('table').addEventListener('change', update);
  // A second click would replace the report with one that lists every key as no longer held.
  form.addEventListener('submit', () => { button.disabled = true; });
  // Going back to the page restores its checkboxes.
  window.addEventListener('pageshow', update);
  update();
}

/** Shift-click gives every checkbox since the previous click the state of the clicked one. */
function selectRanges(boxes) {
  let previous;
  boxes.forEach((box, index) => box.addEventListener('click', (event) => {
    const start = event.shiftKey ? (previous ?? index) : index;
    for (const other of boxes.slice(Math.min(start, index), Math.max(start, index) + 1)) other.checked = box.checked;
    previous = index;
  }));
}

/** Returns a button below the list that leads back to the form once the form has scrolled out of view. */
function shortcutTo(form) {
  const shortcut = Object.assign(document.createElement('button'), { type: 'button', className: 'main', hidden: true });
  shortcut.addEventListener('click', () => {
    form.scrollIntoView();
    (form.querySelector(':checked') ?? form.querySelector('[name="as"]')).focus();
  });
  document.querySelector('.pages').append(shortcut);
  // The margin counts a form below the viewport as visible: on a phone, the page opens above it.
  new IntersectionObserver((entries) => { shortcut.hidden = entries.at(-1).isIntersecting; }, { rootMargin: '0px 0px 1000% 0px' }).observe(form);
  return shortcut;
}

signIn();
conveniences();
lookups();
if (!rememberOutcome()) showLookup().then(restoreOutcome);
selection();
overview();
