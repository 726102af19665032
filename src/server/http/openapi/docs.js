// Shows openapi.json and sends requests. All text enters the page as text nodes, never as markup.

const MAX_REPLY_CHARS = 200_000;
const MAX_DEPTH = 5;
// Without the credentials that the page's own URL may have, which fetch() rejects.
const base = location.origin + location.pathname.replace(/\/docs$/, "");
const find = (selector) => document.querySelector(selector);
let api;

function element(tag, properties, ...children) {
  const node = Object.assign(document.createElement(tag), properties);
  node.append(...children.flat().filter(Boolean));
  return node;
}

/** Text with Markdown's code spans. */
function prose(text = "") {
  return text.split("`").map((part, index) => (index % 2 ? element("code", {}, part) : part));
}

function resolve(value) {
  return value.$ref ? value.$ref.split("/").slice(1).reduce((parent, key) => parent[key], api) : value;
}

const alternatives = (schema) => schema.oneOf ?? schema.anyOf ?? [];

function typeName(reference) {
  const schema = resolve(reference);
  if (schema.enum || schema.const) return (schema.enum ?? [schema.const]).join(" | ");
  if (schema.items) return `list of ${typeName(schema.items)}`;
  return [...new Set([schema.type ?? alternatives(schema).map(typeName)].flat())].join(" | ") || "any";
}

/** A nested list of a schema's keys. */
function keyList(reference, marksRequired, depth = 0) {
  const schema = resolve(reference);
  if (depth > MAX_DEPTH) return [];
  const items = Object.entries(schema.properties ?? {}).map(([name, key]) => {
    const required = marksRequired && schema.required?.includes(name) ? ", required" : "";
    const head = [element("code", {}, name), element("small", {}, ` ${typeName(key)}${required} `)];
    return element("li", {}, head, prose(key.description), keyList(key, marksRequired, depth + 1));
  });
  const inner = [schema.items, schema.additionalProperties, ...alternatives(schema)].filter(Boolean);
  const own = items.length ? [element("ul", {}, items)] : [];
  return own.concat(inner.flatMap((other) => keyList(other, marksRequired, depth + 1)));
}

/** A value to start from: the required keys, and texts that default to nothing. */
function example(schema) {
  if (schema.enum || schema.const) return schema.const ?? schema.enum[0];
  if (alternatives(schema).length) return example(alternatives(schema)[0]);
  if (schema.items) return [example(schema.items)];
  const isNeeded = ([name, key]) => schema.required?.includes(name) || key.default === "";
  const keys = Object.entries(schema.properties ?? {}).filter(isNeeded);
  const object = Object.fromEntries(keys.map(([name, key]) => [name, example(key)]));
  return { string: "", integer: 0, number: 0, boolean: false }[schema.type] ?? object;
}

function parameterField({ name, required, schema, description }) {
  const choices = schema.type === "boolean" ? ["true", "false"] : schema.enum;
  let input = element("input", { placeholder: schema.examples?.[0] ?? schema.type });
  if (choices) input = element("select", {}, ["", ...choices].map((choice) => element("option", {}, choice)));
  if (schema.items) input = element("textarea", { rows: 2, placeholder: "one in each line" });
  input.required = required;
  input.dataset.query = name;
  const about = element("small", {}, prose(description), required && " (required)");
  return element("label", {}, element("code", {}, name), input, about);
}

function bodyFields(content) {
  if (!content) return [];
  const schema = content["application/json"]?.schema;
  const common = { className: "body", ariaLabel: "Request body", required: true };
  const input = schema
    ? element("textarea", { ...common, rows: 6, spellcheck: false, value: JSON.stringify(example(schema), null, 2) })
    : element("input", { ...common, type: "file", multiple: "multipart/form-data" in content });
  return [element("h3", {}, "Body"), ...keyList(schema ?? {}, true), input];
}

/** The arguments of fetch() for a filled form, and the same request as a curl command. */
function requestOf(form, method, path) {
  const quoted = (text) => `'${text.replaceAll("'", "'\\''")}'`;
  const url = new URL(base + path);
  for (const input of form.querySelectorAll("[data-query]")) {
    for (const value of input.value.split("\n").filter(Boolean)) url.searchParams.append(input.dataset.query, value);
  }
  const token = find("#token").value.trim();
  const options = { method, headers: token ? { Authorization: `Bearer ${token}` } : {} };
  const curl = [`curl -X ${method} ${quoted(url.href)}`, '-H "Authorization: Bearer $IPFS_KIT_API_TOKEN"'];
  const body = form.querySelector(".body");
  if (body?.multiple) {
    options.body = new FormData();
    for (const file of body.files) {
      options.body.append("file", file, encodeURIComponent(file.name));
      curl.push(`-F ${quoted(`file=@${JSON.stringify(file.name)}`)}`);
    }
  } else if (body?.files) {
    options.body = body.files[0];
    curl.push(`--data-binary ${quoted(`@${options.body.name}`)}`);
  } else if (body) {
    options.body = body.value;
    options.headers["Content-Type"] = "application/json";
    curl.push(`--json ${quoted(body.value)}`);
  }
  return { url, options, curl: curl.join(" \\\n  ") };
}

/** Shows a reply as it arrives; false if it was cut at the limit. */
async function showReply(response, output) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let length = 0;
  for (let piece = await reader.read(); !piece.done; piece = await reader.read()) {
    output.append(piece.value.slice(0, MAX_REPLY_CHARS - length));
    length += piece.value.length;
    if (length > MAX_REPLY_CHARS) return reader.cancel().then(() => false);
  }
  // JSON.parse would round numbers of 16 digits.
  if (response.headers.get("Content-Type") === "application/json" && !/\n.|[:,[]-?\d{16}/.test(output.textContent)) {
    output.textContent = output.textContent.trim() && JSON.stringify(JSON.parse(output.textContent), null, 2);
  }
  return true;
}

function sender(form, method, path) {
  const send = element("button", {}, "Send");
  const stop = element("button", { type: "button", disabled: true }, "Stop");
  const status = element("output", {});
  const [command, output] = ["curl", "reply"].map((className) => element("pre", { className, tabIndex: 0 }));
  form.onsubmit = async (event) => {
    event.preventDefault();
    const { url, options, curl } = requestOf(form, method, path);
    const abort = new AbortController();
    stop.onclick = () => abort.abort();
    [send.disabled, stop.disabled] = [true, false];
    [command.textContent, output.textContent, status.value] = [curl, "", "Sent"];
    try {
      const response = await fetch(url, { ...options, signal: abort.signal });
      status.value = `Status ${response.status}`;
      if (!(await showReply(response, output))) status.value += "; stopped, as the reply is too long to show";
    } catch (error) {
      status.value += abort.signal.aborted ? "; stopped" : `; failed: ${error.message}`;
    }
    [send.disabled, stop.disabled] = [false, true];
  };
  return [element("div", {}, send, stop, status), command, output];
}

function operationForm(method, path, { description, parameters, requestBody, responses }) {
  const form = element("form", {}, element("p", {}, prose(description)), parameters.map(parameterField));
  const isForPages = responses[200] && !(method === "GET" && path.startsWith("/api/v0/"));
  const replies = Object.entries(responses).map(([status, response]) => {
    const keys = Object.values(response.content ?? {}).flatMap((media) => keyList(media.schema ?? {}, false));
    return element("li", {}, element("b", {}, `${status} `), prose(resolve(response).description), keys);
  });
  form.append(...bodyFields(requestBody?.content));
  form.append(...(isForPages ? sender(form, method, path) : [element("p", {}, "This page cannot call this route.")]));
  form.append(element("h3", {}, "Responses"), element("ul", {}, replies));
  return form;
}

function operationRow(verb, path, operation) {
  const method = verb.toUpperCase();
  const scopes = operation.security.flatMap((scheme) => scheme.bearer ?? []).join(" or ");
  const head = [element("b", { className: verb }, `${method} `), element("code", {}, path), ` `];
  const about = [element("span", {}, prose(operation.summary)), element("small", {}, ` ${scopes}`)];
  const row = element("details", { id: operation.operationId }, element("summary", {}, head, about));
  row.addEventListener("toggle", () => row.append(operationForm(method, path, operation)), { once: true });
  row.open = location.hash === `#${row.id}`;
  return row;
}

function filter() {
  const words = find("#search").value.toLowerCase().split(/\s+/);
  for (const row of document.querySelectorAll("details")) {
    row.hidden = !words.every((word) => row.firstChild.textContent.toLowerCase().includes(word));
  }
  for (const section of document.querySelectorAll("section")) {
    section.hidden = find(`a[href="#${section.id}"]`).hidden = !section.querySelector("details:not([hidden])");
  }
  find("#count").textContent = `Routes: ${document.querySelectorAll("details:not([hidden])").length}`;
}

async function load() {
  const response = await fetch(`${base}/openapi.json`);
  api = await response.json();
  if (!response.ok) throw new Error(api.Message);
  find("#about").replaceChildren(...prose(api.info.description));
  const sections = new Map();
  for (const { name } of api.tags) {
    const id = `group-${name.toLowerCase().replace(/\W+/g, "-")}`;
    sections.set(name, find("main").appendChild(element("section", { id }, element("h2", {}, name))));
    find("nav").append(element("a", { href: `#${id}` }, name));
  }
  for (const [path, operations] of Object.entries(api.paths).filter(([path]) => !path.startsWith("/api/v1/"))) {
    for (const [verb, operation] of Object.entries(operations)) {
      sections.get(operation.tags[0]).append(operationRow(verb, path, operation));
    }
  }
  find("#search").oninput = filter;
  filter();
  document.getElementById(location.hash.slice(1))?.scrollIntoView();
}

load().catch((error) => find("#about").replaceChildren(`The routes cannot be loaded: ${error.message}`));
