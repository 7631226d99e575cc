//! A pod's HTML page, whose links the API's proxy rewrites.

use fairlead_apiserver::rewrite_page;

use crate::Outcome;

/// The input is a page.
///
/// # Errors
/// None: any bytes are a page.
pub fn html(input: &[u8]) -> Outcome {
    assert_eq!(rewrite_page(input, |url| Some(url.to_owned())), input);
    let marked = rewrite_page(input, |url| Some(format!("\0{url}")));
    let unmarked = |page: &[u8]| Vec::from_iter(page.iter().copied().filter(|byte| *byte != 0));
    assert_eq!(unmarked(&marked), unmarked(input));
    Ok(())
}
