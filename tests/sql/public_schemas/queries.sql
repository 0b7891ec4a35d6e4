-- revenue by month
SELECT date_trunc('month', payment_date) AS month, sum(amount) AS revenue FROM payment GROUP BY 1 ORDER BY 1;

-- best customers
SELECT c.customer_id, c.first_name || ' ' || c.last_name AS name, sum(p.amount) AS spent
FROM customer c JOIN payment p USING (customer_id) GROUP BY c.customer_id ORDER BY spent DESC, c.customer_id LIMIT 5;

-- films by rating
SELECT rating, count(*), round(avg(length), 1) AS avg_length FROM film GROUP BY rating ORDER BY rating;

-- films for children
SELECT film_id, title, rating FROM film WHERE rating <= 'PG-13';

-- first page of actors
SELECT actor_id, first_name, last_name FROM actor ORDER BY last_name, first_name, actor_id LIMIT 10;

-- cast of each film
SELECT f.film_id, f.title, string_agg(a.first_name || ' ' || a.last_name, ', ' ORDER BY a.last_name, a.actor_id) AS actors
FROM film f JOIN film_actor fa ON fa.film_id = f.film_id JOIN actor a ON a.actor_id = fa.actor_id GROUP BY f.film_id, f.title;

-- sales by category
SELECT c.name AS category, sum(p.amount) AS total_sales
FROM payment p JOIN rental r ON p.rental_id = r.rental_id JOIN inventory i ON r.inventory_id = i.inventory_id
JOIN film_category fc ON i.film_id = fc.film_id JOIN category c ON fc.category_id = c.category_id
GROUP BY c.name ORDER BY total_sales DESC;

-- overdue rentals
SELECT r.rental_id, r.customer_id, f.title FROM rental r JOIN inventory i USING (inventory_id) JOIN film f USING (film_id)
WHERE r.return_date IS NULL AND r.rental_date + f.rental_duration * interval '1 day' < now();

-- films that are not in stock
SELECT f.film_id, f.title FROM film f WHERE NOT EXISTS (SELECT 1 FROM inventory i WHERE i.film_id = f.film_id);

-- rentals by day
SELECT rental_date::date AS day, count(*) AS rentals FROM rental GROUP BY day;

-- rentals by weekday
SELECT extract(dow FROM rental_date) AS weekday, count(*) FROM rental GROUP BY 1;

-- mean length of a rental
SELECT customer_id, avg(return_date - rental_date) AS kept FROM rental WHERE return_date IS NOT NULL GROUP BY customer_id;

-- films with trailers
SELECT film_id, title FROM film WHERE 'Trailers' = ANY (special_features) AND description ILIKE '%drama%';

-- customers by mail domain
SELECT lower(split_part(email, '@', 2)) AS domain, count(*) FROM customer WHERE activebool GROUP BY 1;

-- latest rental of each customer
SELECT DISTINCT ON (customer_id) customer_id, rental_id, rental_date FROM rental ORDER BY customer_id, rental_date DESC;

-- running total of payments
SELECT payment_id, customer_id, amount, sum(amount) OVER (PARTITION BY customer_id ORDER BY payment_date) AS running FROM payment;

-- films by length
SELECT CASE WHEN length < 60 THEN 'short' WHEN length BETWEEN 60 AND 120 THEN 'medium' ELSE 'long' END AS kind, count(*) AS films
FROM film GROUP BY kind;

-- payments of one month
SELECT staff_id, count(*), sum(amount) FROM payment WHERE payment_date >= '2024-03-01' AND payment_date < '2024-04-01' GROUP BY staff_id;

-- mailing list
SELECT customer_id, initcap(first_name) AS first_name, upper(last_name) AS last_name, coalesce(email, 'none') AS email FROM customer;

-- films dearer than the mean
SELECT title, rental_rate FROM film WHERE rental_rate > (SELECT avg(rental_rate) FROM film);

-- sales by country
SELECT billing_country, count(*) AS invoices, sum(total) AS sales, round(avg(total), 2) AS mean FROM invoice
GROUP BY billing_country HAVING count(*) >= 5 ORDER BY sales DESC;

-- length of tracks in minutes
SELECT track_id, name, round(milliseconds / 60000.0, 2) AS minutes FROM track;

-- length of albums in whole minutes
SELECT al.title, count(*) AS tracks, sum(t.milliseconds) / 60000 AS minutes FROM album al JOIN track t USING (album_id) GROUP BY al.album_id;

-- artists without albums
SELECT ar.artist_id, ar.name FROM artist ar LEFT JOIN album al ON al.artist_id = ar.artist_id WHERE al.album_id IS NULL;

-- best tracks of each genre
WITH sales AS (
  SELECT t.genre_id, t.track_id, t.name, sum(l.quantity) AS sold FROM invoice_line l JOIN track t USING (track_id) GROUP BY t.track_id
), ranked AS (SELECT *, rank() OVER (PARTITION BY genre_id ORDER BY sold DESC) AS place FROM sales)
SELECT g.name AS genre, r.name, r.sold FROM ranked r JOIN genre g USING (genre_id) WHERE place <= 3;

-- share of each genre
SELECT g.name, round(100.0 * count(*) / sum(count(*)) OVER (), 1) AS percent FROM track t JOIN genre g USING (genre_id) GROUP BY g.name;

-- sales by month as text
SELECT to_char(invoice_date, 'YYYY-MM') AS month, sum(total) FROM invoice GROUP BY 1 ORDER BY 1;

-- growth from month to month
WITH monthly AS (SELECT date_trunc('month', invoice_date) AS month, sum(total) AS sales FROM invoice GROUP BY 1)
SELECT month, sales, sales - lag(sales) OVER (ORDER BY month) AS change FROM monthly;

-- invoices that do not add up
SELECT i.invoice_id, i.total, sum(l.unit_price * l.quantity) AS lines FROM invoice i JOIN invoice_line l USING (invoice_id)
GROUP BY i.invoice_id, i.total HAVING i.total <> sum(l.unit_price * l.quantity);

-- love songs
SELECT name, coalesce(composer, 'Unknown') AS composer FROM track WHERE name LIKE '%Love%' OR lower(name) LIKE 'the %';

-- median invoice
SELECT billing_country, percentile_cont(0.5) WITHIN GROUP (ORDER BY total) AS median FROM invoice GROUP BY billing_country;

-- tracks that were never sold
SELECT track_id, name FROM track WHERE track_id NOT IN (SELECT track_id FROM invoice_line);

-- buyers by quarter
SELECT extract(year FROM invoice_date)::int AS year, extract(quarter FROM invoice_date)::int AS quarter, count(DISTINCT customer_id) AS buyers
FROM invoice GROUP BY 1, 2;

-- sales with subtotals
SELECT billing_country, billing_city, sum(total) FROM invoice GROUP BY ROLLUP (billing_country, billing_city);

-- albums of each artist
SELECT ar.name, (SELECT count(*) FROM album al WHERE al.artist_id = ar.artist_id) AS albums FROM artist ar;

-- order subtotals
SELECT order_id, round(sum(unit_price * quantity * (1 - discount))::numeric, 2) AS subtotal FROM order_details GROUP BY order_id;

-- products to reorder
SELECT product_id, product_name FROM products WHERE units_in_stock + units_on_order <= reorder_level AND discontinued = 0;

-- late orders
SELECT order_id, shipped_date - required_date AS days_late FROM orders WHERE shipped_date > required_date;

-- share of late orders
SELECT employee_id, count(*) FILTER (WHERE shipped_date > required_date)::numeric / nullif(count(*), 0) AS late FROM orders GROUP BY employee_id;

-- employees and their managers
SELECT e.employee_id, concat(e.first_name, ' ', e.last_name) AS employee, concat_ws(' ', m.first_name, m.last_name) AS manager
FROM employees e LEFT JOIN employees m ON m.employee_id = e.reports_to;

-- age when hired
SELECT employee_id, date_part('year', age(hire_date, birth_date)) AS age FROM employees;

-- dearest products
SELECT product_name, unit_price FROM products ORDER BY unit_price DESC, product_id LIMIT 10;

-- orders of each customer
SELECT c.customer_id, c.company_name, count(o.order_id) AS orders, min(o.order_date) AS first_order, max(o.order_date) AS last_order
FROM customers c LEFT JOIN orders o ON o.customer_id = c.customer_id GROUP BY c.customer_id, c.company_name;

-- days to ship
SELECT ship_country, round(avg(shipped_date - order_date), 1) AS days, max(freight) AS freight FROM orders
WHERE order_date BETWEEN '2024-01-01' AND '2024-06-30' GROUP BY ship_country;

-- all countries
SELECT country FROM customers UNION SELECT ship_country FROM orders ORDER BY 1;

-- dearest product of each category
SELECT p.category_id, p.product_name FROM products p
WHERE p.unit_price = (SELECT max(unit_price) FROM products WHERE category_id = p.category_id);

-- last orders of each customer
SELECT c.customer_id, o.order_id, o.order_date FROM customers c
CROSS JOIN LATERAL (SELECT * FROM orders WHERE customer_id = c.customer_id ORDER BY order_date DESC, order_id LIMIT 2) o;

-- products of each order
SELECT order_id, array_agg(product_id ORDER BY product_id) AS products, sum(quantity) AS units FROM order_details GROUP BY order_id;

-- popular tags
SELECT tag, count(*) AS questions FROM posts, unnest(tags) AS tag GROUP BY tag ORDER BY questions DESC;

-- open questions without answers
SELECT q.id, q.title FROM posts q WHERE q.post_type_id = 1 AND q.closed_date IS NULL
AND NOT EXISTS (SELECT FROM posts a WHERE a.parent_id = q.id);

-- votes of each post
SELECT post_id, sum(CASE WHEN vote_type_id = 2 THEN 1 ELSE 0 END) AS up, count(*) FILTER (WHERE vote_type_id = 3) AS down FROM votes GROUP BY post_id;

-- active users
SELECT count(*) AS active FROM users WHERE last_access_date > now() - interval '30 days';

-- hours to the first answer
SELECT q.id, extract(epoch FROM min(a.creation_date) - q.creation_date) / 3600 AS hours
FROM posts q JOIN posts a ON a.parent_id = q.id GROUP BY q.id;

-- leaderboard
SELECT id, display_name, reputation, dense_rank() OVER (ORDER BY reputation DESC) AS place FROM users;

-- users by theme
SELECT coalesce(settings->>'theme', 'default') AS theme, count(*) FROM users GROUP BY 1;

-- users with a digest
SELECT id, (settings->'digest'->>'days')::int AS days FROM users WHERE settings ? 'digest';

-- answers as a document
SELECT parent_id, jsonb_agg(jsonb_build_object('id', id, 'score', score) ORDER BY score DESC, id) AS answers
FROM posts WHERE post_type_id = 2 GROUP BY parent_id;

-- sign-ups by week
SELECT date_trunc('week', creation_date AT TIME ZONE 'UTC')::date AS week, count(*) FROM users GROUP BY 1;

-- questions about a tag
SELECT id, left(title, 10) AS start, array_length(tags, 1) AS tag_count FROM posts WHERE tags @> ARRAY['sql'] AND title ~* 'sql|join';

-- users by place
SELECT nullif(trim(location), '') AS place, count(*), bool_or(reputation > 2000) AS has_expert FROM users GROUP BY 1;
