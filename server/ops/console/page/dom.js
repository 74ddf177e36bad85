// Describes elements, and updates the document in place so that focus, selection and scrolling stay.
// Strings always become text nodes, so data cannot inject markup.

// Describes an element: h('td.number', {title: 'Size'}, '12 B'). The attributes are optional.
// Special attributes:
//   key      identifies the element among its siblings (default: its position)
//   on...    an event handler
//   style    an object with CSS properties; the Content-Security-Policy forbids style attributes
export function h(selector, ...children) {
  const [tag, ...classes] = selector.split('.');
  const hasAttributes = children[0]?.constructor === Object && !children[0].tag;
  const {key, style, ...attributes} = hasAttributes ? children.shift() : {};
  attributes.class = [...classes, attributes.class].filter(Boolean).join(' ') || undefined;
  return {tag, key, style, attributes, children};
}

// Makes `children` the content of `parent`. Skips false, null, undefined and empty strings.
export function render(parent, ...children) {
  const focused = document.activeElement;
  updateChildren(parent, children);
  // An element loses the focus when it moves.
  if (focused !== document.activeElement && focused?.isConnected) focused.focus({preventScroll: true});
}

const rendered = new WeakMap();  // Maps each node to the {id, attributes} of its last update.

const createElement = tag =>
  ['svg', 'path'].includes(tag) ? document.createElementNS('http://www.w3.org/2000/svg', tag) : document.createElement(tag);

function updateChildren(parent, children) {
  const wanted = new Map();
  children.flat(Infinity).forEach((child, position) => {
    if (!child && child !== 0) return;
    const id = child.key === undefined ? `${child.tag} at ${position}` : `${child.tag} for ${child.key}`;
    wanted.set(wanted.has(id) ? `${position} ${id}` : id, child);
  });
  const kept = new Map();
  for (const node of [...parent.childNodes]) {
    const id = rendered.get(node)?.id;
    if (wanted.has(id)) kept.set(id, node);
    else node.remove();
  }
  let next = parent.firstChild;
  for (const [id, child] of wanted) {
    const node = kept.get(id) ?? (child.tag ? createElement(child.tag) : new Text());
    if (node === next) next = next.nextSibling;
    else parent.insertBefore(node, next);
    if (child.tag) updateElement(node, child);
    else if (node.data !== String(child)) node.data = child;
    rendered.set(node, {id, attributes: child.attributes});
  }
}

function updateElement(element, {attributes, style, children}) {
  const old = rendered.get(element)?.attributes ?? {};
  for (const name of Object.keys({...old, ...attributes})) {
    const value = attributes[name];
    if (value === old[name]) continue;
    if (name === 'value' && value === element.value) continue;  // Does not disturb the user's typing.
    if (name.startsWith('on') || name === 'value') element[name] = value;
    else if (value === undefined) element.removeAttribute(name);
    else element.setAttribute(name, value);
  }
  Object.assign(element.style, style);
  updateChildren(element, children);
}
