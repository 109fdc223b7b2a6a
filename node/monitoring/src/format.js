'use strict';
// Number formats and DOM construction.

const integerFormat = new Intl.NumberFormat('en');
const compactFormat = new Intl.NumberFormat('en', { notation: 'compact', maximumFractionDigits: 1 });
const formatCount = (n) => (n < 100000 ? integerFormat : compactFormat).format(n);
const formatTime = (ms) => {
  const at = new Date(ms), isToday = at.toDateString() === new Date().toDateString();
  const time = at.toLocaleTimeString('en-GB');
  return isToday ? time : `${at.toLocaleDateString('en-GB', { day: 'numeric', month: 'short' })} ${time}`;
};
const formatBytes = (bytes) => {
  let unit = 0, n = bytes;
  while (n >= 999.5 && unit < 5) { n /= 1024; unit += 1; }
  return `${n >= 99.5 || Number.isInteger(n) ? Math.round(n) : n.toFixed(1)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'][unit]}`;
};
const formatDuration = (ms) => {
  if (ms < 0.01) return `${+(ms * 1000).toFixed(1)} µs`;
  if (ms < 1) return `${Math.round(ms * 1000)} µs`;
  if (ms < 1000) return `${ms < 10 ? ms.toFixed(1) : Math.round(ms)} ms`;
  const s = ms / 1000;
  if (s < 120) return `${s < 10 ? s.toFixed(2) : Math.round(s)} s`;
  if (s < 7200) return `${Math.round(s / 60)} minutes`;
  return s < 172800 ? `${Math.round(s / 3600)} hours` : `${Math.round(s / 86400)} days`;
};
const pluralize = (n, noun) => `${integerFormat.format(n)} ${noun}${n === 1 ? '' : 's'}`;
const formatMicros = (micros) => formatDuration(micros / 1000);
/** Completes each `:port`, which is how a node that does not know its IP address names itself. */
const withHost = (text) => text.replace(/(^| )(?=:\d+( |$))/g, (space) => space + location.hostname);

const byId = (id) => document.getElementById(id);
/** Creates an element. `append` inserts strings as text nodes, so user input is never parsed as HTML. */
const create = (tag, className, ...children) => {
  const element = document.createElement(tag);
  if (className) element.className = className;
  element.append(...children.filter(Boolean));
  return element;
};
const withAttributes = (element, attributes) => {
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  return element;
};
const shape = (tag, attributes, ...children) => {
  const element = document.createElementNS('http://www.w3.org/2000/svg', tag);
  element.append(...children);
  return withAttributes(element, attributes);
};
/** Gives `parent` these children. Existing nodes are updated in place, which preserves focus and text selection. */
const patch = (parent, children) => {
  children.forEach((next, i) => {
    const old = parent.childNodes[i];
    if (!old) parent.append(next);
    else if (old.isEqualNode(next)) return;
    else if (old.nodeName !== next.nodeName || old.nodeType === Node.TEXT_NODE) old.replaceWith(next);
    else {
      for (const name of old.getAttributeNames()) if (!next.hasAttribute(name)) old.removeAttribute(name);
      for (const { name, value } of next.attributes) old.setAttribute(name, value);
      patch(old, [...next.childNodes]);
    }
  });
  while (parent.childNodes.length > children.length) parent.lastChild.remove();
};
const setText = (element, text) => patch(element, [new Text(text)]);
